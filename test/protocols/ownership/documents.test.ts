import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EngineName, OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';
import { fc } from '../../util/fast-check.ts';

const HOSTS = ['a', 'b', 'c', 'd'];

function bootstrapped(engine: EngineName, upgraded = HOSTS): OwnershipMachine {
  const machine = new OwnershipMachine({ engine, initialVoters: HOSTS });
  for (const host of upgraded)
    machine.apply({ type: 'begin', host, bootCount: 1, nonce: NONCE_MARKS.format2 });
  return machine;
}

function put(host: string, revision: number, text: string | null, key = 'k'): OwnershipCommand {
  return { type: 'put', host, key, revision, text };
}

function answers(machine: OwnershipMachine, ...commands: readonly OwnershipCommand[]): string {
  const all = commands.map((command) => decodeAnswer(machine.execute(encodeCommand(command))));
  return all.map((answer) => (answer?.ok ? 'ok' : answer?.code)).join(' ');
}

function contentsOf({ documents }: OwnershipMachine): readonly unknown[] {
  return [...documents.byKey].map(([key, { revision, text, notes }]) => [
    key,
    revision,
    text,
    notes,
  ]);
}

test('until every initial voter is upgraded, the log treats a document write as an unknown command', () => {
  const machine = bootstrapped('raft', ['a', 'b']);
  machine.apply({ type: 'begin', host: 'c', bootCount: 1, nonce: 'c0ffee' });
  assert.deepEqual(machine.votersBeforeFormat2(), ['c', 'd']);
  const before = machine.encode();
  for (const command of [put('a', 0, 'x'), { type: 'barrier', host: 'a' } as const]) {
    assert.deepEqual(machine.execute(encodeCommand(command)), machine.execute(Uint8Array.of(200)));
  }
  assert.deepEqual(machine.encode(), before);
  machine.apply({ type: 'begin', host: 'c', bootCount: 2, nonce: NONCE_MARKS.format2 });
  machine.apply({ type: 'dismiss', host: 'd', isFenced: false });
  assert.equal(answers(machine, put('a', 0, 'x')), 'ok');
  machine.restore(before);
  assert.deepEqual(machine.encode(), before);
});

test('while a member last started in data format 1, no other host can be removed', () => {
  const machine = bootstrapped('raft', ['a', 'b', 'c']);
  machine.apply({ type: 'begin', host: 'd', bootCount: 1, nonce: 'c0ffee' });
  const dismiss = (host: string) => ({ type: 'dismiss', host, isFenced: false }) as const;
  assert.equal(answers(machine, dismiss('c'), dismiss('d'), dismiss('c')), 'unknownVm ok ok');
});

test('of two writes to the same revision the first wins, and an annotation applies only to the revision that it names', () => {
  const machine = bootstrapped('raft');
  const note = { type: 'annotate', host: 'a', key: 'k', revision: 1, note: 'n' } as const;
  assert.equal(answers(machine, put('a', 0, 'x'), put('b', 0, 'y')), 'ok otherRevision');
  assert.equal(answers(machine, note, note, put('a', 0, 'x')), 'ok ok ok');
  const { revision, text, notes } = machine.documents.byKey.get('k') ?? {};
  assert.deepEqual({ revision, text, notes }, { revision: 1, text: 'x', notes: ['n'] });
  assert.equal(answers(machine, put('a', 1, null), put('a', 0, 'x'), note), 'ok ok otherRevision');
});

test('under PBFT no single voter writes or removes a document', () => {
  const machine = bootstrapped('pbft');
  answers(machine, put('a', 0, 'x'), put('a', 0, 'x'), put('b', 0, 'y'));
  assert.equal(machine.documents.byKey.size, 0);
  assert.equal(answers(machine, put('c', 0, 'x')), 'ok');
  assert.equal(answers(machine, put('d', 1, 'y'), put('d', 1, null)), 'notVouched notVouched');
});

test("document storage is bounded, and under PBFT one voter's flood of unapproved writes evicts no other voter's", () => {
  const flood = Array.from({ length: 150 }, (_, at) => put('d', 0, 'x'.repeat(60_000), `${at}`));
  const [raft, pbft] = [bootstrapped('raft'), bootstrapped('pbft')];
  assert.match(answers(raft, ...flood, put('a', 1, null, '0'), ...flood.slice(-1)), /full ok ok$/);
  assert.match(answers(pbft, put('a', 0, 'x'), ...flood, put('b', 0, 'x')), /notVouched ok$/);
  assert.ok(pbft.encode().length < 300_000);
});

test('a replica restored from a snapshot before every entry has the same results and state as one never restored', () => {
  const command: fc.Arbitrary<OwnershipCommand> = fc.record({
    type: fc.constantFrom('put', 'annotate'),
    host: fc.constantFrom(...HOSTS),
    key: fc.constantFrom('k', 'l'),
    revision: fc.nat(2),
    text: fc.constantFrom('x', 'ü', null),
    note: fc.constantFrom('m', 'n'),
  });
  const engines = fc.constantFrom('raft', 'pbft');
  const property = fc.property(engines, fc.array(command, { minLength: 30 }), (engine, log) => {
    const steady = bootstrapped(engine);
    for (const entry of log) {
      const restored = bootstrapped(engine);
      restored.restore(steady.encode());
      assert.equal(answers(restored, entry), answers(steady, entry));
      assert.deepEqual(contentsOf(restored), contentsOf(steady));
      assert.deepEqual(restored.encode(), steady.encode());
    }
  });
  fc.assert(property, { seed: 18, numRuns: 30 });
});
