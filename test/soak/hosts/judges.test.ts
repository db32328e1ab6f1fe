/** Each judge of the soak of stock hosts fails on the bug that it should catch, and on nothing else. */
import assert from 'node:assert/strict';
import {
  appendFileSync,
  mkdirSync,
  mkdtempSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import type { LabHost } from '../../../bench/libvirt/cluster/host.ts';
import type { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';
import { leaseProblems, ownerProblems, qemuProblems } from './checks.ts';
import { GuestHistory } from './guest-history.ts';
import { Guests } from './guests.ts';
import { LogReader } from './log-reader.ts';
import { Operator } from './operator.ts';
import { judgeResets } from './resets.ts';
import { type Step, sparedHost, stepsOf, TAKES_HOST_DOWN } from './schedule.ts';
import { judgeGrowth, readUsage } from './usage.ts';
import { type Criterion, Verdict } from './verdict.ts';
import { VMS } from './vms.ts';

const hex = (count: number): string => count.toString(16).padStart(8, '0');
const boot = (tick: number): string => `boot ${hex(tick)}`;
const ticks = (first: number, last: number): string[] =>
  Array.from({ length: last - first + 1 }, (_, at) => `tick ${hex(first + at)}`);

function failuresOf(
  ...outputs: readonly (readonly [host: string, ...lines: string[]])[]
): readonly Criterion[] {
  const verdict = new Verdict();
  const history = new GuestHistory('vm', verdict);
  for (const [host, ...lines] of outputs) for (const line of lines) history.receive(host, line);
  return verdict.failed;
}

function directoryFor(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-soak-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

test('the soak checker accepts a guest that migrates, migrates back and reboots from its last disk write', () => {
  const failures = failuresOf(
    ['a', boot(0), ...ticks(1, 9)],
    ['b', ...ticks(12, 20)],
    ['a', ...ticks(10, 11), ...ticks(21, 30)],
    ['c', boot(31), ...ticks(32, 40)],
  );
  assert.deepEqual(failures, []);
});

test('one old counter value, as from two spliced log lines, is not reported as a second running copy of the VM', () => {
  assert.deepEqual(failuresOf(['b', ...ticks(1, 50)], ['a', ...ticks(7, 7), ...ticks(52, 60)]), []);
});

test('a source that resumes after its destination ran is reported as a second running copy', () => {
  const failures = failuresOf(
    ['a', ...ticks(1, 9)],
    ['b', ...ticks(10, 20)],
    ['a', ...ticks(10, 10)],
  );
  assert.deepEqual(failures, ['no second copy']);
});

test('a failover while the original guest still runs is reported as a second running copy', () => {
  const failures = failuresOf(
    ['a', ...ticks(1, 9)],
    ['b', boot(9), ...ticks(10, 12)],
    ['a', ...ticks(10, 12)],
  );
  assert.deepEqual(failures, ['no second copy']);
});

test('a boot from a disk that lacks the last write is reported as a lost write', () => {
  const failures = failuresOf(['a', ...ticks(1, 9)], ['b', boot(8), ...ticks(9, 20)]);
  assert.deepEqual(failures, ['no lost write']);
});

test('a bad block or page that the guest reports fails the soak', () => {
  assert.deepEqual(failuresOf(['a', 'BAD block']), ['no lost write']);
  assert.deepEqual(failuresOf(['a', 'tick 00BAD page']), ['no corrupt memory']);
});

test('a VM whose counter does not advance, or that still runs on the host it should have left, fails the check "no VM left off"', async () => {
  const failuresWith = async (
    ticksPerPoll: number,
    notOn?: string,
  ): Promise<readonly Criterion[]> => {
    let tick = 0;
    const of = (): { highestTick: number } => {
      tick += ticksPerPoll;
      return { highestTick: tick };
    };
    const [guests, verdict] = [{ of, hostOf: () => 'a' } as unknown as Guests, new Verdict()];
    await new Operator({} as LibvirtCluster, guests, verdict).awaitRunning(VMS, notOn, 0);
    return verdict.failed;
  };
  assert.deepEqual(await failuresWith(100), []);
  assert.deepEqual(await failuresWith(0), ['no VM left off']);
  assert.deepEqual(await failuresWith(100, 'a'), ['no VM left off']);
});

test('no line is lost or repeated when a log is rotated', (t) => {
  const path = join(directoryFor(t), 'serial');
  const reader = new LogReader(() => path);
  assert.deepEqual(reader.lines(), []);
  writeFileSync(path, 'one\ntwo\nth');
  assert.deepEqual(reader.lines(), ['one', 'two']);
  appendFileSync(path, 'ree\nfo');
  renameSync(path, `${path}.0`);
  writeFileSync(path, 'ur\n');
  assert.deepEqual(reader.lines(), ['three', 'four']);
  assert.deepEqual(reader.lines(), []);
});

test('a log that cannot be opened fails the soak, unless it does not exist', async (t) => {
  const path = join(directoryFor(t), 'serial');
  assert.deepEqual(new LogReader(() => path).lines(), []);
  symlinkSync(path, path);
  assert.throws(() => new LogReader(() => path).lines(), { code: 'ELOOP' });

  const verdict = new Verdict();
  const guests = new Guests([{ name: 'a', file: () => path } as unknown as LabHost], verdict);
  t.after(() => guests.close());
  await until(() => verdict.failed.length > 0, 'the soak fails');
  assert.match(verdict.lines().join('\n'), /cannot read the serial log of web on a: .*ELOOP/);
});

test('the soak checker reports a VM that has two QEMU processes, or none', () => {
  assert.deepEqual(qemuProblems('web', ['a']), []);
  assert.deepEqual(qemuProblems('web', ['a', 'b']), ['web has QEMUs on [a,b]']);
  assert.deepEqual(qemuProblems('web', ['a', 'a']), ['web has QEMUs on [a,a]']);
  assert.deepEqual(qemuProblems('web', []), ['web has QEMUs on []']);
});

test('a VM that runs on a host that does not own it is a problem', () => {
  const listed = [
    { name: 'db', host: 'b' },
    { name: 'web', host: 'a' },
  ];
  assert.deepEqual(ownerProblems('web', 'a', listed), []);
  assert.deepEqual(ownerProblems('web', 'b', listed), ['web runs on b, but a owns it']);
  assert.deepEqual(ownerProblems('web', 'a', []), ['web runs on a, but no host owns it']);
});

test('a protected VM that no lease covers is a problem', () => {
  const listed = [
    { name: 'db', survival: { by: 'lease', obstacle: null } },
    { name: 'web', survival: { by: null, obstacle: 'no guard' } },
  ] as const;
  assert.deepEqual(leaseProblems('db', listed), []);
  assert.deepEqual(leaseProblems('web', listed), ['no lease covers web: no guard']);
});

const GUARD = {
  starts: 'a dwcp-guard[80]: listening at /run/dwcp-guard/socket',
  arms: 'a dwcp-guard[80]: armed the watchdog: stand-in',
  disarms: 'a dwcp-guard[80]: disarmed the watchdog',
  starves: 'a dwcp-guard[80]: a real watchdog would reset the host now',
  stops: 'a systemd[1]: dwcp-guard.service: Deactivated successfully.',
  crashes: 'a systemd[1]: dwcp-guard.service: Main process exited, code=killed, status=6/ABRT',
};

function resetVerdict(...events: readonly (keyof typeof GUARD)[]): Verdict {
  const verdict = new Verdict();
  judgeResets(new Map([['a', events.map((event) => GUARD[event]).join('\n')]]), verdict);
  return verdict;
}

test('a guard that starves its watchdog, or ends with it armed, fails the check "no healthy host reset"', () => {
  for (const fault of ['starves', 'stops', 'crashes'] as const) {
    const { failed } = resetVerdict('starts', 'arms', fault, 'starts', 'arms', 'disarms');
    assert.deepEqual(failed, ['no healthy host reset'], fault);
  }
});

test('neither a reboot nor a power cut counts as a reset', () => {
  assert.deepEqual(resetVerdict('starts', 'arms', 'disarms', 'stops', 'starts').failed, []);
  // The journal may get systemd's line before the guard's last one.
  assert.deepEqual(resetVerdict('starts', 'arms', 'stops', 'disarms', 'starts').failed, []);
  assert.deepEqual(resetVerdict('starts', 'arms', 'starts', 'stops').failed, []);
});

test('if no watchdog was ever armed, resets are reported as not judged instead of passed', () => {
  assert.match(resetVerdict('starts').lines().join('\n'), /not judged +no healthy host reset/);
  assert.match(resetVerdict('starts', 'arms').lines().join('\n'), /ok +no healthy host reset/);
});

function growthVerdict(
  valueAt: (minute: number) => number,
  { host = 'a', isDurable = false, minutes = 120 } = {},
): Verdict {
  const verdict = new Verdict();
  const samples = Array.from({ length: minutes }, (_, minute) => {
    const readings = [{ name: 'descriptors', value: valueAt(minute), allowance: 16, isDurable }];
    return { atSec: 60 * minute, host, readings };
  });
  judgeGrowth(samples, 'a', verdict);
  return verdict;
}

test('resource usage that grows in the second hour fails the soak test, but warm-up growth and spikes do not', () => {
  assert.deepEqual(growthVerdict((minute) => minute).failed, ['no growth']);
  assert.deepEqual(growthVerdict((minute) => Math.max(minute, 60)).failed, ['no growth']);
  assert.deepEqual(growthVerdict((minute) => 10 * Math.min(minute, 60)).failed, []);
  assert.deepEqual(growthVerdict((minute) => (minute % 5) * minute).failed, []);
});

test('on a host that restarts, only the data directory is checked for growth', () => {
  assert.deepEqual(growthVerdict((minute) => minute, { host: 'b' }).failed, []);
  assert.deepEqual(growthVerdict((minute) => minute, { host: 'b', isDurable: true }).failed, [
    'no growth',
  ]);
});

test('with too few samples, resource growth is reported as not judged instead of passed', () => {
  assert.match(
    growthVerdict(() => 1, { minutes: 10 })
      .lines()
      .join('\n'),
    /not judged +no growth/,
  );
});

test('the resource usage sample counts files left in the data directory and in run directories', (t) => {
  const root = directoryFor(t);
  const files = (): number[] =>
    readUsage(process.pid, (path) => join(root, path))
      .filter(({ name }) => name.endsWith('files'))
      .map(({ value }) => value);
  for (const path of ['var/lib/dwcp', 'run/libvirt'])
    mkdirSync(join(root, path), { recursive: true });
  assert.deepEqual(files(), [1, 1]);
  for (const path of ['var/lib/dwcp/x', 'run/libvirt/x']) writeFileSync(join(root, path), '');
  assert.deepEqual(files(), [2, 2]);
});

test('a seed always gives the same steps, which include every action and never restart the one exempt agent', () => {
  const first = (seed: number): Step[] => {
    const steps = stepsOf(seed);
    return Array.from({ length: 200 }, () => steps.next().value);
  };
  assert.deepEqual(first(7), first(7));
  assert.notDeepEqual(first(7), first(10));
  assert.equal(new Set(first(7).map(({ action }) => action)).size, 11);
  const restarts = first(7).filter(
    ({ action }) => action === 'agent kill' || TAKES_HOST_DOWN.includes(action),
  );
  assert.ok(restarts.every(({ host }) => host !== sparedHost(7)));
});
