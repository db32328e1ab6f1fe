import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RoundReport } from '../../../src/ports/hypervisor.ts';
import { DomainArrival } from '../../../src/protocols/libvirt/arrival.ts';
import { disksOf } from '../../../src/protocols/libvirt/disks/domain-disks.ts';
import {
  cookieText,
  filterCookie,
  redirectsSpiceViewers,
} from '../../../src/protocols/libvirt/launch.ts';
import { MigrationRollback } from '../../../src/protocols/libvirt/migration-rollback.ts';
import { DomainSource, type DomainSourceTag } from '../../../src/protocols/libvirt/source.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';

const RUNNING = { state: 'running', pausedBy: null };
const PAUSED = { state: 'paused', pausedBy: 'migration' };
const ASLEEP = { state: 'asleep', pausedBy: null };
const MEASURED = { type: 'measured', measurement: { nowUs: 0, undeliveredBytes: 0 } };
const DOWN = new DwcpError('ERR_DWCP_CLOSED', 'libvirtd is down');
const GONE = new DwcpError('ERR_DWCP_GUEST_FAILED', 'QEMU has exited');

const outcomeOf = (value: unknown) =>
  value instanceof DwcpError ? failed(value) : succeeded(value);

/** The operations in order, and the ending. `answers` has each operation's results, by call. */
function story(
  machine: MigrationRollback | DomainArrival,
  answers: Record<string, unknown[]>,
): string {
  const told: string[] = [];
  let [next] = machine.step({ type: 'start' });
  while (next?.type === 'do') {
    told.push(next.operation);
    const outcome = outcomeOf(answers[next.operation]?.shift());
    [next] = machine.step({ type: 'answer', tag: next.operation as never, outcome });
  }
  assert.ok(next);
  return [...told, next.outcome.ok ? 'ok' : next.outcome.error.code].join(' ');
}

/** A source whose Perform has begun. Both functions name an input's effects, without timers. */
function performing(request: 'round' | 'stopAndCopy', disksXml = '') {
  const disks = disksOf(parseXml(`<domain><devices>${disksXml}</devices></domain>`));
  const source = new DomainSource('web', 300, disks);
  const next = (input: object): string[] =>
    source
      .step({ ...input, nowUs: 0 } as Parameters<DomainSource['step']>[0])
      .map((each) => (each.type === 'done' ? `${each.request} ${each.outcome.ok}` : each.type))
      .filter((name) => !name.endsWith('Timer'));
  const answer = (tag: DomainSourceTag, value?: unknown) =>
    next({ type: 'answer', tag, outcome: outcomeOf(value) });
  assert.deepEqual(next({ type: request }), ['readState']);
  assert.deepEqual(answer('checking', RUNNING), ['recordRunning']);
  assert.deepEqual(answer('recordingRunning'), ['execute']);
  assert.deepEqual(answer('limiting'), ['perform']);
  return { source, next, answer };
}

test("a domain is never frozen for switchover before libvirt's Perform phase has returned", () => {
  const { next, answer } = performing('round');
  assert.deepEqual(answer('watch', PAUSED), ['execute', 'readToEnd', 'measure']);
  assert.deepEqual(next(MEASURED), ['round true']);
  assert.deepEqual(next({ type: 'stopAndCopy' }), []);
  assert.throws(
    () => next({ type: 'freezeForSwitchover' }),
    /may not go from performing to freezing/,
  );
});

test("a domain counts as frozen only if the migration job's connection then reports it paused or asleep", () => {
  for (const [state, isFrozen] of [
    [PAUSED, true],
    [ASLEEP, true],
    [RUNNING, false],
    [DOWN, false],
  ] as const) {
    const { next, answer } = performing('stopAndCopy');
    assert.deepEqual(answer('performing'), ['performed', 'readToEnd', 'stopAndCopy true']);
    assert.deepEqual(next({ type: 'freezeForSwitchover' }), ['freeze']);
    assert.deepEqual(answer('freezing'), ['readState']);
    assert.deepEqual(answer('confirming', state), [`freezeForSwitchover ${isFrozen}`]);
  }
});

test('a domain is not frozen for switchover if QEMU writes to an overlay that its XML lacks, or holds one ready', () => {
  const base = { filename: '/base' };
  const over = (filename: string, below = base) => [
    { inserted: { image: { filename, 'backing-image': below } } },
  ];
  const file = { driver: 'raw', file: { driver: 'file', ...base } };
  const plain = [{}, { inserted: { image: base } }];
  const refused = 'freezeForSwitchover false';
  const disks = `<disk><source file='/base'/></disk><disk type='network'><source protocol='rbd' name='p/i'/></disk>`;
  for (const [openImage, blocks, effect] of [
    ['/base', plain, 'freeze'],
    ['/base', over(`json:${JSON.stringify({ driver: 'copy-on-read', file })}`), 'freeze'],
    ['/base', over('/overlay'), refused],
    ['/overlay', over('/overlay', { filename: 'rbd:p/i' }), refused],
    ['/bas', plain, refused],
    ['/base', DOWN, refused],
  ]) {
    const { next, answer } = performing('stopAndCopy', disks);
    answer('performing');
    assert.deepEqual(next({ type: 'freezeForSwitchover' }), ['execute']);
    assert.deepEqual(answer('listingNodes', [{ drv: 'qcow2', file: openImage }]), ['execute']);
    assert.deepEqual(answer('checkingDisks', blocks), [effect]);
  }
});

test("a domain is not frozen for switchover if its migration job is lost after libvirt's Perform phase", () => {
  const { next, answer } = performing('stopAndCopy');
  answer('performing');
  assert.deepEqual(next({ type: 'broke', error: DOWN }), ['fail']);
  assert.deepEqual(next({ type: 'freezeForSwitchover' }), ['freezeForSwitchover false']);
});

test('a round ends once the link has delivered a pass, and QEMU has found the pages written meanwhile', () => {
  const { next, answer } = performing('round');
  assert.deepEqual(answer('sample', { ram: { 'dirty-sync-count': 1 } }), []);
  assert.deepEqual(answer('sample', { ram: { 'dirty-sync-count': 2 } }), ['drain']);
  assert.deepEqual(next({ type: 'drained' }), ['execute']);
  assert.deepEqual(answer('roundCounts', { ram: { 'dirty-sync-count': 2 } }), []);
  assert.deepEqual(answer('sample', { ram: { 'dirty-sync-count': 3 } }), ['execute']);
  assert.deepEqual(answer('roundCounts', { ram: { 'dirty-sync-count': 3 } }), ['measure']);
  assert.deepEqual(next(MEASURED), ['round true']);
  assert.deepEqual(next({ type: 'stopAndCopy' }), ['readToEnd', 'execute']);
});

test("only the destination's acknowledgement waits for the switchover, in whatever pieces it comes", () => {
  const { source } = performing('round');
  const passed = (input: object): number[] =>
    source
      .step({ ...input, nowUs: 0 } as Parameters<DomainSource['step']>[0])
      .flatMap((effect) => (effect.type === 'writeReturn' ? [...effect.bytes] : []));
  const returned = (...bytes: number[]) => ({ type: 'returned', bytes: Uint8Array.from(bytes) });
  const pong = [0, 2, 0, 4, 0, 7, 0, 0];
  const ack = [0, 7, 0, 0];
  assert.deepEqual(
    [...ack, ...pong].flatMap((byte) => passed(returned(byte))),
    pong,
  );
  assert.deepEqual(passed({ type: 'stopAndCopy' }), ack);
  assert.deepEqual(passed(returned(...ack)), ack);
  assert.deepEqual(performing('round').next(returned(9, 9, 0, 0)), ['round false']);
});

test('libvirtd is polled for the pause more often as less RAM is left to send', () => {
  const { source, answer } = performing('round');
  for (const [remaining, afterMs] of [
    [64e9, 100],
    [1e9, 50],
    [1e8, 10],
    [0, 10],
  ]) {
    answer('sample', { ram: { 'dirty-sync-count': 1, remaining } });
    assert.deepEqual(
      source.step({ type: 'answer', tag: 'watch', outcome: succeeded(RUNNING), nowUs: 0 }),
      [{ type: 'setTimer', tag: 'watch', afterMs }],
    );
  }
});

test('an abort thaws the QEMU process, and waits for libvirtd and its job before resuming the domain', () => {
  assert.equal(
    story(new MigrationRollback(true), { checkJob: [DOWN, true, false], readState: [PAUSED] }),
    'thaw abortJob endJob checkJob wait checkJob wait checkJob readState resume restoreSettings forget ok',
  );
});

test('an abort lets the QEMU of a sleeping domain continue, so that the guest can be woken', () => {
  assert.match(story(new MigrationRollback(true), { readState: [ASLEEP] }), /resumeAsleep .* ok$/);
});

test("an abort does not undo an operator's pause", () => {
  assert.doesNotMatch(story(new MigrationRollback(false), { readState: [PAUSED] }), /resume/);
  const byUser = { state: 'paused', pausedBy: 'user' };
  assert.doesNotMatch(story(new MigrationRollback(true), { readState: [byUser] }), /resume/);
});

test('a domain that is suspended during its migration arrives paused, and no other does', () => {
  for (const request of ['round', 'stopAndCopy'] as const)
    for (const status of ['paused', 'finish-migrate', 'postmigrate']) {
      const { source, next, answer } = performing(request);
      const isSuspended = status === 'paused';
      assert.deepEqual(next({ type: 'timer', tag: 'watch' }), ['readState']);
      answer('watch', PAUSED);
      const effects = answer('pauseCause', { status });
      assert.deepEqual(effects, isSuspended ? ['suspended', 'recordRunning'] : []);
      if (request === 'round') for (const input of [MEASURED, { type: 'stopAndCopy' }]) next(input);
      const outcome = succeeded(undefined);
      const report = source.step({ type: 'answer', tag: 'performing', outcome, nowUs: 0 }).at(-1);
      assert.ok(report?.type === 'done' && report.outcome.ok);
      assert.equal((report.outcome.value as RoundReport).staysPaused, isSuspended);
    }
});

test('a suspend that is noticed only after the last copy aborts the migration', () => {
  const { answer } = performing('stopAndCopy');
  answer('watch', PAUSED);
  answer('performing');
  const effects = answer('pauseCause', { status: 'paused' });
  assert.deepEqual(effects, ['suspended', 'recordRunning', 'fail']);
});

test('an abort pauses a suspended domain again that libvirt has resumed', () => {
  const abort = (state: object) => story(new MigrationRollback(true, true), { readState: [state] });
  assert.match(abort(RUNNING), /readState suspend restoreSettings forget ok$/);
  assert.match(abort(PAUSED), /readState restoreSettings forget ok$/);
});

test("the destination reports that the VM never ran only if libvirt's Finish was never sent", () => {
  const arrive = (answers: Record<string, unknown[]>) =>
    story(new DomainArrival('web', false), answers);
  assert.equal(arrive({ recordFinishing: [GONE] }), 'recordFinishing ERR_DWCP_GUEST_FAILED');
  assert.match(arrive({ finish: [DOWN], checkJob: [DOWN], wait: [GONE] }), /OUTCOME_UNKNOWN$/);
  assert.match(arrive({ finish: [DOWN], readState: [RUNNING] }), /readState settle ok$/);
});

test("a restarted agent repeats libvirt's Finish only if the migration job still exists", () => {
  const arrive = (jobPolls: boolean[]) =>
    story(new DomainArrival('web', true), { checkJob: jobPolls, readState: [RUNNING] });
  assert.doesNotMatch(arrive([true, true, false]), /finish/);
  assert.match(arrive(Array(200).fill(true)), /finish settle ok$/);
});

test("the domain XML and addresses are stripped from a peer's migration cookie", () => {
  const cookie = `<qemu-migration><name>web</name><domain/><graphics listen="x"/></qemu-migration>`;
  const allowed = cookieText(filterCookie(cookie));
  assert.match(allowed, /<name>web/);
  assert.doesNotMatch(allowed, /domain|graphics/);
});

test('a filtered migration cookie redirects SPICE viewers only if its address and port are valid', () => {
  const redirects = (listen: string, port: number): boolean =>
    redirectsSpiceViewers(
      filterCookie(
        `<c><graphics type='spice' port='${port}' listen='${listen}' tlsPort='-1'/></c>`,
      ),
    );
  assert.deepEqual(
    [redirects('::', 5900), redirects('/a', 5900), redirects('b', 0)],
    [true, false, false],
  );
});
