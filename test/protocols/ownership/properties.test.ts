/**
 * Invariants that must hold after every command of any history, whoever proposed what and in
 * whichever order.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import {
  decodeAnswer,
  decodeCommand,
  encodeAnswer,
  encodeCommand,
} from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { fc } from '../../util/fast-check.ts';

const vm = fc.constantFrom('vm1', 'vm2');
const host = fc.constantFrom('a', 'b', 'c');
const epoch = fc.integer({ min: 0, max: 4 });
const migrationId = fc.constantFrom('m1', 'm2', 'm3');
const of = <T extends OwnershipCommand['type']>(type: T): fc.Arbitrary<T> => fc.constant(type);

const command: fc.Arbitrary<OwnershipCommand> = fc.oneof(
  fc.record({ type: of('register'), vm, host }),
  fc.record({ type: of('unregister'), vm, host, epoch }),
  fc.record({ type: of('prepare'), vm, epoch, migrationId, from: host, to: host }),
  fc.record({ type: of('commit'), vm, epoch, migrationId, host }),
  fc.record({ type: of('abort'), vm, epoch, migrationId, host, reason: fc.constant('because') }),
  fc.record({ type: of('claim'), vm, epoch, host, operator: fc.constant('olga') }),
  fc.record({
    type: of('begin'),
    host,
    bootCount: fc.integer({ min: 1, max: 4 }),
    nonce: fc.constantFrom('x', 'y'),
  }),
);
const history = fc.array(command, { maxLength: 60 });
const RUNS = { numRuns: 2000 };

describe('any sequence of ownership commands', () => {
  it('leaves two replicas byte-identical, even if one is restored from a snapshot midway', () => {
    fc.assert(
      fc.property(history, history, (before, after) => {
        const whole = new OwnershipMachine();
        for (const one of before) whole.execute(encodeCommand(one));
        const restored = new OwnershipMachine();
        restored.restore(whole.encode());
        for (const one of after) {
          const bytes = encodeCommand(one);
          assert.deepEqual(restored.execute(bytes), whole.execute(bytes));
        }
        assert.deepEqual(restored.encode(), whole.encode());
        assert.deepEqual(restored.list(), whole.list());
      }),
      RUNS,
    );
  });

  it('returns the original result for a repeated command, and leaves the state unchanged', () => {
    fc.assert(
      fc.property(history, (commands) => {
        const machine = new OwnershipMachine();
        for (const one of commands) {
          const first = machine.apply(one);
          const state = machine.encode();
          assert.deepEqual(machine.apply(one), first);
          assert.deepEqual(machine.encode(), state);
        }
      }),
      RUNS,
    );
  });

  it('never gives one epoch of a VM to two hosts, and never decreases an epoch', () => {
    fc.assert(
      fc.property(history, (commands) => {
        const machine = new OwnershipMachine();
        const owners = new Map<string, string>();
        const epochs = new Map<string, number>();
        for (const one of commands) {
          machine.apply(one);
          for (const state of machine.list()) {
            const tenure = `${state.vm} ${state.epoch}`;
            assert.equal(owners.get(tenure) ?? state.owner, state.owner);
            owners.set(tenure, state.owner);
            assert.ok(state.epoch >= (epochs.get(state.vm) ?? 1));
            epochs.set(state.vm, state.epoch);
          }
        }
      }),
      RUNS,
    );
  });

  it("changes a VM's owner only by a prepared migration to that host, or by an operator's claim", () => {
    fc.assert(
      fc.property(history, (commands) => {
        const machine = new OwnershipMachine();
        for (const one of commands) {
          if (!('vm' in one)) continue;
          const before = machine.get(one.vm);
          machine.apply(one);
          const now = machine.get(one.vm);
          if (before === null || now === null || before.owner === now.owner) continue;
          assert.equal(now.epoch, before.epoch + 1);
          if (one.type === 'claim') continue;
          assert.equal(one.type, 'commit');
          assert.equal(before.migration?.to, now.owner);
        }
      }),
      RUNS,
    );
  });

  it('never commits what was aborted and never aborts what was committed', () => {
    const verdict = fc.record({ type: fc.constantFrom('commit', 'abort'), migrationId });
    let committed = 0;
    fc.assert(
      fc.property(fc.array(verdict, { maxLength: 12 }), (requests) => {
        const machine = new OwnershipMachine();
        machine.apply({ type: 'register', vm: 'vm1', host: 'a' });
        const verdicts = new Map<string, string>();
        for (const { type, migrationId: id } of requests) {
          const { owner, epoch: under } = machine.get('vm1') ?? { owner: 'a', epoch: 1 };
          const to = owner === 'a' ? 'b' : 'a';
          const parameters = { vm: 'vm1', epoch: under, migrationId: `${under}-${id}` };
          machine.apply({ type: 'prepare', ...parameters, from: owner, to });
          const { ok } = machine.apply({ type, ...parameters, host: to, reason: 'because' });
          if (!ok) continue;
          if (type === 'commit') committed += 1;
          assert.equal(verdicts.get(parameters.migrationId) ?? type, type);
          verdicts.set(parameters.migrationId, type);
        }
      }),
      RUNS,
    );
    assert.ok(committed > RUNS.numRuns, `${committed} migrations were committed`);
  });
});

describe('encoded ownership data', () => {
  it('round-trips every command and result', () => {
    fc.assert(
      fc.property(history, (commands) => {
        const machine = new OwnershipMachine();
        for (const one of commands) {
          assert.deepEqual(decodeCommand(encodeCommand(one)), { ...one });
          const answer = machine.apply(one);
          assert.deepEqual(decodeAnswer(encodeAnswer(answer)), answer);
        }
      }),
      RUNS,
    );
  });

  it('is canonical: whatever decodes is encoded to the same bytes again', () => {
    const damaged = fc
      .tuple(command, fc.nat(), fc.integer({ min: 0, max: 255 }), fc.nat(3))
      .map(([one, at, value, cut]) => {
        const bytes = encodeCommand(one);
        bytes[at % bytes.length] = value;
        return bytes.subarray(0, bytes.length - cut);
      });
    const anything = fc.oneof(fc.uint8Array({ maxLength: 80 }), damaged);
    let [readable, refused] = [0, 0];
    fc.assert(
      fc.property(anything, (bytes) => {
        const one = decodeCommand(bytes);
        if (one === null) refused += 1;
        else {
          readable += 1;
          assert.deepEqual(encodeCommand(one), Uint8Array.from(bytes));
        }
        const machine = new OwnershipMachine();
        assert.notEqual(decodeAnswer(machine.execute(bytes)), null);
        decodeAnswer(bytes);
      }),
      { numRuns: 5000 },
    );
    assert.ok(readable > 100 && refused > 100, `${readable} readable, ${refused} refused`);
  });

  it('is identical for the same state, whatever order of commands produced it', () => {
    const names = fc.uniqueArray(fc.string({ maxLength: 20, unit: 'grapheme' }), { maxLength: 20 });
    fc.assert(
      fc.property(names, (vms) => {
        const [forward, backward] = [new OwnershipMachine(), new OwnershipMachine()];
        for (const name of vms) forward.apply({ type: 'register', vm: name, host: 'a' });
        for (const name of [...vms].reverse()) {
          backward.apply({ type: 'register', vm: name, host: 'a' });
        }
        assert.deepEqual(forward.encode(), backward.encode());
        const restored = new OwnershipMachine();
        restored.restore(forward.encode());
        assert.deepEqual(restored.encode(), forward.encode());
      }),
    );
  });
});
