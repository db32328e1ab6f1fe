import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { describe, it } from 'node:test';
import { startWan } from '../../src/lab/wan/wan.ts';
import { checkout } from '../../src/util/checkout.ts';
import { until } from '../util/until.ts';
import { namespacesLeft, processesWith } from './host-state.ts';

const needsRoot = process.getuid?.() === 0 ? false : 'network namespaces need root';
const LINK = join(checkout, 'build/lab/wan-link');
const LAB = join(checkout, 'dist/src/lab/wan/main.js');

interface RunningLab {
  readonly process: ChildProcess;
  /** The pid of the process that removes the namespaces. Their names contain it. */
  readonly guardian: number;
  /** A string that appears only on the command lines of processes in the namespace. */
  readonly mark: string;
}

/** Starts a lab whose command would run for an hour, and has a child in a separate session. */
async function startLab(): Promise<RunningLab> {
  const mark = `3600.${process.pid}${Math.trunc(performance.now())}`;
  const script = `setsid sleep ${mark} & echo $LAB_A; sleep ${mark}`;
  const lab = spawn(process.execPath, [LAB, '--profile', 'metro', '--', 'sh', '-c', script], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const [name] = (await once(createInterface({ input: lab.stdout }), 'line')) as [string];
  await until(() => processesWith(mark).length === 2, 'both sleep');
  return { process: lab, guardian: Number(name.split('-')[2]), mark };
}

/** Returns the pid of the only child of the guardian, the process that cleans up the lab. */
function carrierOf({ guardian }: RunningLab): number {
  const children = readFileSync(`/proc/${guardian}/task/${guardian}/children`, 'utf8');
  assert.match(children, /^\d+ $/);
  return Number(children);
}

async function assertNothingLeft({ guardian, mark }: RunningLab): Promise<void> {
  await until(() => processesWith(mark).length === 0, 'no processes are left');
  await until(() => namespacesLeft(guardian).length === 0, 'no namespaces are left');
}

describe('the network lab leaves no namespace and no process behind', { skip: needsRoot }, () => {
  it("when its command exits, and passes on the command's exit code", {
    timeout: 30_000,
  }, async () => {
    const script = 'echo $LAB_A; ping -q -c 1 $LAB_ADDRESS_B >/dev/null || exit 9; exit 7';
    const lab = spawn(process.execPath, [LAB, '--profile', 'metro', '--', 'sh', '-c', script], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const output = once(createInterface({ input: lab.stdout }), 'line') as Promise<[string]>;
    const [code] = (await once(lab, 'exit')) as [number];
    assert.equal(code, 7);
    const [name] = await output;
    assert.match(name, /^dwcp-lab-\d+-a$/);
    assert.deepEqual(namespacesLeft(Number(name.split('-')[2])), []);
  });

  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGKILL'] as const) {
    it(`when its command-line process receives ${signal}`, { timeout: 30_000 }, async () => {
      const lab = await startLab();
      lab.process.kill(signal);
      await assertNothingLeft(lab);
    });
  }

  it('when its packet-forwarding process is killed', { timeout: 30_000 }, async () => {
    const lab = await startLab();
    process.kill(carrierOf(lab), 'SIGKILL');
    await assertNothingLeft(lab);
    lab.process.kill('SIGKILL');
  });

  it('when its clean-up process is killed', { timeout: 30_000 }, async () => {
    const lab = await startLab();
    process.kill(lab.guardian, 'SIGKILL');
    await assertNothingLeft(lab);
    lab.process.kill('SIGKILL');
  });

  it('once another lab starts, if its forwarding and clean-up processes were killed together', {
    timeout: 30_000,
  }, async () => {
    const lab = await startLab();
    const both = [lab.guardian, carrierOf(lab)];
    for (const pid of both) process.kill(pid, 'SIGSTOP');
    for (const pid of both.toReversed()) process.kill(pid, 'SIGKILL');
    await until(() => !processesWith(LINK).some((pid) => both.includes(pid)), 'the link ends');
    // Wait for the reaping, because the next link would mistake a zombie for the live owner of its
    // namespaces.
    await until(() => !existsSync(`/proc/${lab.guardian}`), 'the guardian is reaped');
    // Another test's lab may start first and do the cleanup instead.
    await (await startWan({ profile: 'metro' })).stop();
    await assertNothingLeft(lab);
    lab.process.kill('SIGKILL');
  });
});
