/** If an agent is killed while it starts to track a process, that process must be unharmed. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import { test } from 'node:test';
import { descriptorLinks } from '../../../src/hypervisors/process/find.ts';
import { trackRam } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import { until } from '../../util/until.ts';
import { startRamHolder } from './ram-holder.ts';

const KILLS = 4;
const WITHIN_MS = 30_000;
const NATIVE = new URL('../../../src/native.js', import.meta.url).href;
const AGENT = `
import { trackExternalProcess } from '${NATIVE}';
const ranges = [{ address: BigInt(process.argv[2]), sizeBytes: 4096 }];
for (;;) trackExternalProcess({ pid: Number(process.argv[1]), ranges, usesKvm: false }).close();`;

/** Spins, because the states that it waits for last only microseconds. */
function spinUntil(what: string, holds: () => boolean): void {
  const deadline = Date.now() + WITHIN_MS;
  while (!holds()) assert.ok(Date.now() < deadline, `never happened: ${what}`);
}

function statusOf(pid: number, field: string): string {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return new RegExp(`^${field}:\\s+(\\S+)`, 'm').exec(status)?.[1] ?? '';
}

function hasTracers(target: number): boolean {
  return readdirSync('/proc').some((pid) => {
    try {
      if (!readlinkSync(`/proc/${pid}/exe`).endsWith('/dwcp-inject')) return false;
      // A program that is starting or ending has no arguments.
      const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8');
      return args === '' || args.endsWith(`\0${target}\0`);
    } catch {
      return false;
    }
  });
}

for (const victim of ['process', 'process group']) {
  test(`SIGKILL of the agent's ${victim} during an injected system call leaves the traced process intact`, async (t) => {
    const holder = await startRamHolder(t, 1, 1);
    const { pid, files } = holder;
    const mask = statusOf(pid, 'SigBlk');
    for (let kills = 0; kills < KILLS; kills++) {
      const args = ['--input-type=module', '-e', AGENT, String(pid), String(files[0]?.address)];
      const agent = spawn(process.execPath, args, {
        detached: true,
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      t.after(() => agent.kill('SIGKILL'));
      assert.ok(agent.pid !== undefined);
      // The signal mask is changed exactly while system calls are being injected.
      spinUntil('an injected call', () => statusOf(pid, 'SigBlk') !== mask);
      process.kill(victim === 'process' ? agent.pid : -agent.pid, 'SIGKILL');
      // The agent may have started the next tracer, which has yet to attach. Until it has loaded its
      // program, it holds the agent's pipe open.
      agent.stdout.resume();
      await once(agent, 'close');
      await until(() => !hasTracers(pid), 'every tracer has ended');
      assert.equal(statusOf(pid, 'TracerPid'), '0');
      await holder.do('write', 0, 1);
      assert.equal(statusOf(pid, 'SigBlk'), mask);
      assert.ok(!descriptorLinks(pid).some((link) => link.includes('userfaultfd')));
    }
    const { region, tracker } = trackRam(pid, files);
    tracker.close();
    region.close();
  });
}
