import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { identifyProcess } from '../../src/hypervisors/process/control.ts';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import { watchProgress } from '../../src/hypervisors/process/progress.ts';
import { dryRunArguments } from '../../src/hypervisors/qemu/host-files/dry-run-arguments.ts';
import { launchQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { SlowProcessReport } from '../../src/ports/vmm/progress.ts';
import { until } from '../util/until.ts';

const POLL_INTERVAL_MS = 5_000;

/** Says when and why the watch gives up on a process that has done this work after each second. */
function verdict(t: TestContext, work: (seconds: number) => readonly [number, number]): string {
  let [seconds, reports, reason] = [0, 0, ''];
  const onOverdue = (why: string): void => {
    reason = `${why} after ${seconds} s and ${reports} reports`;
  };
  const watch = {
    pid: () => 1,
    onProgress: () => reports++,
    limit: { stallMs: 20_000, onOverdue },
  };
  watchProgress(watch, () => ({ cpuTicks: work(seconds)[0], residentPages: work(seconds)[1] }));
  while (reason === '' && seconds < 7_200) {
    seconds += POLL_INTERVAL_MS / 1000;
    t.mock.timers.tick(POLL_INTERVAL_MS);
  }
  return reason;
}

test('the wait for a process continues while it uses CPU or its memory size changes, for at most an hour', (t) => {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const busy = (seconds: number): number => 100 * Math.min(seconds, 300);
  const afterFiveMinutes = 'stalled after 320 s and 60 reports';
  assert.equal(
    verdict(t, (s) => [busy(s), 0]),
    afterFiveMinutes,
  );
  assert.equal(
    verdict(t, (s) => [0, busy(s)]),
    afterFiveMinutes,
  );
  assert.equal(
    verdict(t, (s) => [0, 1e6 - busy(s)]),
    afterFiveMinutes,
  );
  assert.equal(
    verdict(t, (s) => [s / 5, s]),
    'stalled after 20 s and 0 reports',
  );
  assert.equal(
    verdict(t, (s) => [100 * s, 0]),
    'tooLong after 3600 s and 720 reports',
  );
});

/** Starts a QEMU that takes 8 MiB at each SIGUSR1, and never answers. */
async function slowQemu(t: TestContext) {
  t.mock.timers.enable({ apis: ['setInterval'] });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-slow-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const program = `const kept = [];
    process.on('SIGUSR1', () => console.log(kept.push(Buffer.alloc(2 ** 23, 1))));
    setTimeout(() => {}, 60_000);
    console.log(String(process.pid));`;
  const qemu = { binary: process.execPath, args: ['--eval', program, '--'], env: {} };
  const reports: SlowProcessReport[] = [];
  const launching = launchQemu(qemu, [], directory, '', [], (report) => reports.push(report));
  const lines = (): string[] => readTextOrEmpty(join(directory, 'log')).split('\n').slice(0, -1);
  await until(() => lines().length > 0, 'it runs');
  const pid = Number(lines()[0]);
  const advance = async (): Promise<void> => {
    const before = lines().length;
    process.kill(pid, 'SIGUSR1');
    await until(() => lines().length > before, 'it has grown');
    t.mock.timers.tick(POLL_INTERVAL_MS);
  };
  return { launching, pid, reports, advance };
}

test('a starting QEMU does not time out while its memory grows, but is killed after 20 s without progress', async (t) => {
  const { launching, pid, reports, advance } = await slowQemu(t);
  for (let attempt = 0; attempt < 6; attempt++) await advance();
  assert.equal(reports.length, 6);
  t.mock.timers.tick(4 * POLL_INTERVAL_MS);
  await assert.rejects(launching, { message: /no progress for 20 s/, hint: /was waiting/ });
  assert.equal(identifyProcess(pid), null);
});

test('abandoning a slow QEMU start fails the launch immediately', async (t) => {
  const { launching, reports, advance } = await slowQemu(t);
  await advance();
  reports[0]?.abandon?.();
  await assert.rejects(launching, /because it was killed/);
});

test("a dry run turns off RAM preallocation and locking in QEMU's arguments", async () => {
  const ahead =
    '-mem-prealloc -overcommit mem-lock=on -object memory-backend-ram,prealloc=on -object {"prealloc":true}';
  assert.equal(
    (await dryRunArguments('vm', ahead.split(' '), '')).join(' '),
    '-overcommit mem-lock=off -object qom-type=memory-backend-ram,prealloc=off -object {"prealloc":false}',
  );
});
