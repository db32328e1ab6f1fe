import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type BatchCommand,
  COLLECTION_LIMITS,
  type DocumentWrite,
} from '../../../src/ports/ownership/collections.ts';
import { AuthorCheckingApplication } from '../../../src/protocols/ownership/author-check.ts';
import { decodeCommand, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { CallQueue } from '../../../src/protocols/ownership/collections/call-queue.ts';
import {
  ChangeHistory,
  HISTORY_LIMITS,
} from '../../../src/protocols/ownership/collections/history.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { applyForcedRecovery } from '../../../src/protocols/recovery/plan.ts';
import { fc } from '../../util/fast-check.ts';
import { LoggedVm } from './logged-vm.ts';

const NO_COMMAND = Uint8Array.of(254);
let lastSequence = 0;

function put(key: string, text: string | null, ifRevision: number | null = null): DocumentWrite {
  return { key, text, ifRevision };
}

function batch(host: string, ...writes: DocumentWrite[]): BatchCommand {
  lastSequence += 1;
  return { type: 'batch', host, bootCount: 1, sequence: lastSequence, writes };
}

/** A revision as counted from the cluster's origin. */
function counted(machine: OwnershipMachine, revision: number | null | undefined) {
  return revision && revision - machine.collections.origin;
}

/** Each write's verdict and counted revision, or null if the batch has no receipt. */
function run(machine: OwnershipMachine, command: BatchCommand): string[] | null {
  machine.execute(encodeCommand(command));
  const results = machine.collections.resultsOf(command.host, command);
  return (
    results?.map(({ verdict, revision }) => `${verdict} ${counted(machine, revision)}`) ?? null
  );
}

function copyOf(machine: OwnershipMachine): OwnershipMachine {
  const { initialVoters } = machine.hosts;
  const copy = new OwnershipMachine({ initialVoters, engine: machine.eraVoting.era.engine });
  copy.restore(machine.encode());
  assert.deepEqual(copy.encode(), machine.encode());
  return copy;
}

test('before the format upgrade, a batch of document writes is treated as an unknown command', () => {
  const { machine } = new LoggedVm('pbft', false);
  const before = machine.encode();
  const bytes = encodeCommand(batch('a', put('k', '1')));
  for (const author of ['a', 'b']) {
    assert.deepEqual(
      new AuthorCheckingApplication(machine).execute(bytes, author),
      machine.execute(NO_COMMAND),
    );
  }
  assert.deepEqual(machine.encode(), before);
});

test('a duplicate or superseded batch changes nothing, even after a change of consensus protocol', () => {
  const { machine } = new LoggedVm();
  const [late, first] = [batch('a', put('k', 'late')), batch('a', put('k', '1'), put('k', '2', 0))];
  assert.deepEqual(run(machine, first), ['written 1', 'conflict 1']);
  assert.deepEqual(run(machine, batch('b', put('k', null))), ['written 0']);
  const next = copyOf(machine);
  next.beginEra(machine.encode());
  assert.deepEqual(run(next, first), ['written 1', 'conflict 1']);
  assert.equal(run(next, late), null);
  next.apply({ type: 'begin', host: 'a', bootCount: 2, nonce: buildStartNonce('a', '2') });
  run(next, first);
  assert.equal(next.collections.byKey.size, 0);
  const restarted = { ...batch('a', put('k', '1', 0)), bootCount: 2, sequence: 1 };
  assert.deepEqual(run(next, restarted), ['written 3']);
});

test('a removed host cannot write, and numbers its batches from 1 after it rejoins', () => {
  const log = new LoggedVm();
  run(log.machine, { ...batch('d'), sequence: 1000 });
  log.must({ type: 'dismiss', host: 'd', isFenced: false });
  assert.equal(log.apply(batch('d', put('k', '1'))), 'unknownHost');
  log.must({ type: 'join', host: 'd' });
  assert.deepEqual(run(log.machine, { ...batch('d', put('k', '1')), sequence: 1 }), ['written 1']);
});

test('a forced recovery invalidates every revision that the lost log may have used', () => {
  const { machine } = new LoggedVm();
  const unused = copyOf(machine);
  run(machine, batch('a', put('k', '1')));
  const { origin, lastRevision } = machine.collections;
  for (const each of [machine, unused]) {
    applyForcedRecovery(each, [], {
      identity: 'cd'.repeat(16),
      why: '',
      atMs: 0,
      markUnconfirmed: () => null,
    });
  }
  assert.match(`${run(copyOf(machine), batch('a', put('k', '2', lastRevision)))}`, /^conflict/);
  assert.equal(machine.collections.lastRevision, lastRevision + 2 ** 32 + 1);
  assert.deepEqual(run(copyOf(unused), batch('a', put('k', '2'))), ['written 1']);
  assert.ok(Math.abs(unused.collections.origin - origin) > 2 ** 32);
});

const joined = (write: DocumentWrite): DocumentWrite => ({ ...write, joinsPrevious: true });

test('joined writes take effect together under one revision, or not at all', () => {
  const { machine } = new LoggedVm();
  const { origin } = machine.collections;
  const positions: unknown[] = [];
  machine.collections.onChange = (_key, _now, at) => positions.push(counted(machine, at));
  const first = batch(
    'a',
    put('x', '1'),
    joined(put('none', null)),
    joined(put('y', '1')),
    put('z', '1'),
  );
  assert.deepEqual(run(machine, first), ['written 2', 'written 0', 'written 2', 'written 3']);
  const stale = batch(
    'a',
    put('x', null, origin + 2),
    joined(put('y', '2', origin + 1)),
    put('z', '2'),
  );
  assert.deepEqual(run(machine, stale), ['conflict 2', 'conflict 2', 'written 4']);
  assert.deepEqual(positions, [1, 2, 3, 4]);
  assert.equal(copyOf(machine).collections.byKey.get('x')?.at, origin + 1);

  const large = 'x'.repeat(COLLECTION_LIMITS.textBytes);
  for (let count = 0; count < 62; count += 1) run(machine, batch('a', put(`${count}`, large)));
  assert.deepEqual(run(machine, batch('a', put('p', large), joined(put('q', large)))), [
    'full 0',
    'full 0',
  ]);
  assert.equal(copyOf(machine).collections.sizeBytes, machine.collections.sizeBytes);
  assert.equal(
    decodeCommand(encodeCommand(batch('a', put('x', '1'), joined(put('x', '2'))))),
    null,
  );
});

test('under PBFT voters consent to joined writes as a whole', () => {
  const { machine } = new LoggedVm('pbft');
  const submit = (host: string, text: string) =>
    run(machine, batch(host, put('x', '1'), joined(put('y', text))));
  assert.deepEqual(run(machine, batch('c', put('x', '1'))), ['notVouched 0']);
  assert.deepEqual(submit('a', '1'), ['notVouched 0', 'notVouched 0']);
  assert.deepEqual(submit('b', '2'), ['notVouched 0', 'notVouched 0']);
  assert.deepEqual(submit('b', '1'), ['written 2', 'written 2']);
});

test('the history of changes is bounded, and never answers with a gap', () => {
  const history = new ChangeHistory(5);
  const last = 5 + HISTORY_LIMITS.changes + 1;
  for (let at = 6; at <= last; at += 1) history.add({ key: 'k', current: null, at });
  assert.equal(history.after(5, 'k'), null);
  assert.equal(history.after(6, 'k')?.[0]?.at, 7);
  assert.deepEqual([history.after(last, 'k'), history.after(last + 1, 'k')], [[], null]);
  history.skipTo(last + 9);
  assert.deepEqual([history.after(last, 'k'), history.after(last + 9, 'k')], [null, []]);
});

test('restoring a snapshot notifies listeners of only the changed documents, in log order', () => {
  const { machine } = new LoggedVm();
  run(machine, batch('a', put('same', '1'), put('again', '1'), put('gone', '1')));
  const behind = copyOf(machine);
  const changes: string[] = [];
  behind.collections.onChange = (key, now) =>
    changes.push(`${key} ${counted(behind, now?.revision)}`);
  run(
    machine,
    batch('a', put('again', null), put('new', '1'), put('again', '1'), put('gone', null)),
  );
  behind.restore(machine.encode());
  assert.deepEqual(changes, ['gone undefined', 'new 5', 'again 6']);
});

test('the storage quotas for application documents and for VM definitions are independent', () => {
  const log = new LoggedVm();
  const define = (at: number) =>
    log.apply({
      type: 'put',
      host: 'a',
      key: `vm/${at}`,
      revision: 0,
      text: 'x'.repeat(1_560_000),
    });
  const half = 'é'.repeat((COLLECTION_LIMITS.textBytes - 2) / 2);
  for (let at = 0; at < 32; at += 1) assert.equal(define(at), 'ok');
  for (let at = 10; at < 74; at += 1) run(log.machine, batch('a', put(`${at}`, half)));
  for (let at = 32; at < 64; at += 1) assert.equal(define(at), 'ok');
  assert.equal(define(64), 'full');
  const writes = [
    put('k', ''),
    put('10', half),
    put('11', `${half}x`),
    put('11', null),
    put('k', ''),
  ];
  assert.deepEqual(run(copyOf(log.machine), batch('a', ...writes)), [
    ...['full 0', 'written 65', 'full 2'],
    ...['written 0', 'written 67'],
  ]);
});

test('the number of documents is limited', () => {
  const { machine } = new LoggedVm();
  const { documents } = COLLECTION_LIMITS;
  for (let at = 0; at < documents; at += 1) machine.apply(batch('a', put(`${at}`, '1')));
  assert.deepEqual(run(machine, batch('a', put('k', '1'), put('0', '2'), put('1', null))), [
    'full 0',
    `written ${documents + 1}`,
    'written 0',
  ]);
});

test('under PBFT a write takes effect when f + 1 voters have submitted it', () => {
  const log = new LoggedVm('pbft');
  log.must({ type: 'join', host: 'e' });
  const key = 'k'.repeat(COLLECTION_LIMITS.keyBytes);
  assert.deepEqual(run(log.machine, batch('a', put(key, '1'))), ['notVouched 0']);
  const machine = copyOf(log.machine);
  assert.deepEqual(run(machine, batch('a', put(key, '1'))), ['notVouched 0']);
  assert.deepEqual(run(machine, batch('b', put(key, '2'))), ['notVouched 0']);
  assert.deepEqual(run(machine, batch('e', put(key, '1'))), ['otherSeat 0']);
  new AuthorCheckingApplication(machine).execute(encodeCommand(batch('c', put(key, '1'))), 'a');
  assert.equal(machine.collections.byKey.size, 0, 'a voter cannot speak for another');
  assert.deepEqual(run(machine, batch('c', put(key, '1', 0))), ['written 1']);
  assert.deepEqual(run(machine, batch('d', put(key, '1'), put(key, '1', 0))), [
    'written 1',
    'conflict 1',
  ]);
  assert.deepEqual(run(machine, batch('a', put(key, '2'))), ['notVouched 1'], "b's draft is void");
  assert.deepEqual(run(machine, batch('a', put(key, null))), ['notVouched 1']);
  assert.deepEqual(run(machine, batch('b', put(key, null))), ['written 0']);
});

test('a batch that exceeds the limits is rejected as malformed', () => {
  const { keyBytes, textBytes, writesPerBatch } = COLLECTION_LIMITS;
  for (const writes of [
    [put('k'.repeat(keyBytes + 1), '1')],
    [put('k', 'x'.repeat(textBytes + 1))],
    Array.from({ length: writesPerBatch + 1 }, () => put('k', '1')),
  ]) {
    assert.equal(decodeCommand(encodeCommand(batch('a', ...writes))), null);
  }
});

test('damaged batches never break the state machine or its snapshots', () => {
  const write = fc.record({
    key: fc.string({ unit: 'binary', maxLength: 2 }),
    text: fc.option(fc.string({ unit: 'binary' })),
    ifRevision: fc.option(fc.nat(3)),
  });
  const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 });
  const step = fc.tuple(fc.constantFrom('a', 'b'), fc.array(write), damage);
  fc.assert(
    fc.property(fc.constantFrom('raft', 'pbft'), fc.array(step), (engine, steps) => {
      const { machine } = new LoggedVm(engine);
      for (const [host, writes, flips] of steps) {
        const command = batch(host, ...writes.map((each) => ({ ...each })));
        const bytes = encodeCommand(command);
        assert.deepEqual(decodeCommand(bytes), command);
        for (const [at, byte] of flips) bytes[at % bytes.length] = byte;
        const restored = copyOf(machine);
        assert.deepEqual(restored.execute(bytes), machine.execute(bytes));
        assert.deepEqual(restored.encode(), machine.encode());
      }
    }),
    { numRuns: 50 },
  );
});

test('the call queue keeps an open batch unchanged until it is closed, and drops calls cancelled before they are batched', () => {
  const queue = new CallQueue<{ writes: DocumentWrite[] }>();
  const large = () => ({ writes: [put('k', 'x'.repeat(60_000))] });
  const [first, withdrawn, read, second, third] = [
    large(),
    large(),
    { writes: [] },
    large(),
    large(),
  ];
  for (const call of [first, withdrawn, read, second, third]) assert.ok(queue.add(call));
  queue.withdraw(withdrawn);
  const open = queue.open();
  assert.deepEqual(open.calls, [first, read, second]);
  queue.withdraw(first);
  assert.equal(queue.open(), open);
  queue.close();
  assert.deepEqual(queue.open(), {
    sequence: 2,
    calls: [third],
    writes: third.writes,
    deferredCalls: [],
  });
  const accepted = Array.from({ length: 300 }, () => queue.add(large())).filter(Boolean);
  assert.equal(accepted.length, Math.floor((16 << 20) / 60_001));
});
