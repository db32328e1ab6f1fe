/** What the log makes of the hosts' reports of pauses, kills and outages. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EventNote } from '../../../src/ports/events.ts';
import { eventColumns } from '../../../src/protocols/events/wording.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { buildStartNonce, NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';
import { LoggedVm, VM } from './logged-vm.ts';

/** Each report is applied twice, as after a retry. */
function linesAfter(log: LoggedVm, ...reports: readonly [string, EventNote][]): readonly string[] {
  const after = log.machine.events.lastId;
  for (const [host, event] of [...reports, ...reports]) log.must({ type: 'report', host, event });
  return log.machine.events.list({ after }).map((event) => {
    const { subject, what, why } = eventColumns(event);
    return [subject, what, why].filter(Boolean).join(' | ');
  });
}

test('beside a host of 0.4.0, a new kind is refused like the bytes that its replica cannot read', () => {
  const log = new LoggedVm('raft', false);
  const nonce = buildStartNonce('d', '2').replace(NONCE_MARKS.format7, '');
  log.must({ type: 'begin', host: 'd', bootCount: 2, nonce });
  log.upgrade();
  assert.equal(log.machine.format.number, 6);
  const before = log.machine.encode();
  const event = { kind: 'hostDown', host: 'b', atMs: 1 } as const;
  assert.deepEqual(
    log.machine.execute(encodeCommand({ type: 'report', host: 'a', event })),
    log.machine.execute(Uint8Array.of(254, 255)),
  );
  assert.deepEqual(log.machine.encode(), before);
});

test('a lost quorum that two hosts report is one event', () => {
  const loss = (beganAtMs: number, atMs: number) =>
    ({ kind: 'quorumLoss', beganAtMs, atMs }) as const;
  const lines = linesAfter(
    new LoggedVm(),
    ['a', loss(1_000, 61_000)],
    ['b', loss(2_000, 62_000)],
    ['b', loss(70_000, 90_000)],
  );
  assert.deepEqual(lines, ['quorum was lost for 60 s', 'quorum was lost for 20 s']);
});

test('a host goes down once, whether others or only the host itself can tell', () => {
  const lines = linesAfter(
    new LoggedVm(),
    ['a', { kind: 'hostDown', host: 'c', atMs: 5_000, reason: 'silent' }],
    ['c', { kind: 'hostUp', host: 'c', beganAtMs: 1_000, atMs: 35_000, reason: 'power' }],
    ['b', { kind: 'hostUp', host: 'b', beganAtMs: 1_000, atMs: 41_000, reason: 'power' }],
    ['d', { kind: 'hostUp', host: 'd', atMs: 50_000 }],
  );
  assert.deepEqual(lines, [
    'c | went down | silent',
    'c | came back after 30 s | power',
    'b | went down | power',
    'b | came back after 40 s',
  ]);
});

test('a kill is an event of its own only after a takeover', () => {
  const log = new LoggedVm().start('a');
  const { epoch } = log.run;
  const kill = { kind: 'kill', vm: VM, epoch, atMs: 1_000 } as const;
  assert.deepEqual(linesAfter(log, ['a', kill]), []);
  log.must({ type: 'claim', vm: VM, host: 'b', epoch, operator: 'ada' });
  assert.deepEqual(linesAfter(log, ['a', kill], ['a', { ...kill, atMs: 2_000 }]), [
    'db | killed on a',
  ]);
});
