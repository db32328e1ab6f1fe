import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import {
  allThreadsStopped,
  freeze,
  isAlive,
  kill,
  readStartTicks,
} from '../../src/hypervisors/process/control.ts';
import { parseStat } from '../../src/hypervisors/process/stat.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

/** The main thread exits through the raw system call, which leaves the other threads running. */
const HEADLESS = `
import ctypes, threading, time
threading.Thread(target=time.sleep, args=(60,)).start()
print("up", flush=True)
ctypes.CDLL(None).syscall(60, 0)
`;

function stateOf(pid: number): string | undefined {
  return parseStat(readFileSync(`/proc/${pid}/stat`, 'utf8'))?.state;
}

test('a process whose main thread has exited still counts as alive, and can be frozen and killed', async () => {
  const child = spawn('python3', ['-c', HEADLESS], { stdio: ['ignore', 'pipe', 'inherit'] });
  const { pid } = child;
  assert.ok(pid !== undefined);
  try {
    await once(child.stdout, 'data');
    await until(() => stateOf(pid) === 'Z', 'the main thread has exited');
    const identity = {
      pid,
      startTicks: readStartTicks(pid) ?? assert.fail('a thread of it lives'),
    };
    assert.ok(isAlive(identity));
    await toPromise<void>((done) => freeze(identity, done));
    assert.ok(allThreadsStopped(identity));
    await toPromise<void>((done) => kill(identity, done));
    assert.ok(!isAlive(identity));
  } finally {
    child.kill('SIGKILL');
  }
});

/**
 * The parent attaches to its child with PTRACE_SEIZE and prints the child's pid, or 0 if the kernel
 * refuses.
 */
const TRACING = `
import ctypes, subprocess, sys
child = subprocess.Popen(["cat"])
print(child.pid if ctypes.CDLL(None).ptrace(0x4206, child.pid, 0, 0) == 0 else 0, flush=True)
child.wait()
`;

test("freezing a process that is being traced fails with an error that gives the tracer's pid", async (t) => {
  const tracer = spawn('python3', ['-c', TRACING], { stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(() => tracer.stdin.end());
  const pid = Number(String((await once(tracer.stdout, 'data'))[0]));
  if (pid === 0) return t.skip('this user may not trace');
  const identity = { pid, startTicks: readStartTicks(pid) ?? 0 };
  await assert.rejects(
    toPromise<void>((done) => freeze(identity, done)),
    { code: 'ERR_DWCP_GUEST_STATE', message: new RegExp(`process ${tracer.pid} traces it`) },
  );
});
