import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { decodeCommand, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';

const learner = (host: string, replaces: string | null = null): OwnershipCommand => ({
  type: 'setRole',
  host,
  role: 'learner',
  replaces: replaces === null ? null : { host: replaces, isFenced: false },
});
const vote = (host: string): OwnershipCommand => {
  return { type: 'setRole', host, role: 'voter', replaces: null };
};
const dismiss = (host: string, isFenced = false): OwnershipCommand => {
  return { type: 'dismiss', host, isFenced };
};
const register: OwnershipCommand = { type: 'register', vm: 'vm1', host: 'a' };

function bootstrapped(...commands: readonly OwnershipCommand[]): OwnershipMachine {
  const machine = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
  for (const command of commands) {
    assert.deepEqual(decodeCommand(encodeCommand(command)), command);
    assert.deepEqual(machine.apply(command), machine.apply(command), 'a repeated command');
  }
  return machine;
}

function refusal(machine: OwnershipMachine, command: OwnershipCommand): string | null {
  const answer = machine.apply(command);
  return answer.ok ? null : answer.code;
}

function describeRoles({ hosts }: OwnershipMachine): string {
  return hosts
    .list()
    .map(({ host, number, role }) => `${host}${number} ${role}`)
    .join(', ');
}

describe('the hosts of a cluster', () => {
  it('start as the initial voters, numbered by position and encoded as in the first release', () => {
    const machine = bootstrapped(register);
    assert.equal(describeRoles(machine), 'a1 voter, b2 voter, c3 voter');
    const first = new OwnershipMachine();
    first.apply(register);
    assert.deepEqual(machine.encode(), first.encode());
    const opened = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
    opened.restore(first.encode());
    assert.equal(describeRoles(opened), 'a1 voter, b2 voter, c3 voter');
  });

  it('join without a vote, become learners and then voters, under an id that was never used', () => {
    const machine = bootstrapped({ type: 'join', host: 'd' });
    assert.equal(refusal(machine, vote('d')), 'otherSeat');
    assert.equal(describeRoles(machine), 'a1 voter, b2 voter, c3 voter, d4 none');
    machine.apply(learner('d'));
    machine.apply(vote('d'));
    machine.apply(dismiss('b'));
    machine.apply({ type: 'join', host: 'b' });
    assert.equal(describeRoles(machine), 'a1 voter, b5 none, c3 voter, d4 voter');
  });

  it("cannot be removed while they own a VM or are a migration's destination, unless they are fenced", () => {
    const machine = bootstrapped(register, {
      type: 'prepare',
      vm: 'vm1',
      epoch: 1,
      migrationId: 'm1',
      from: 'a',
      to: 'b',
    });
    for (const host of ['a', 'b']) assert.equal(refusal(machine, dismiss(host)), 'hostInUse');
    assert.equal(refusal(machine, dismiss('a', true)), null);
    assert.equal(machine.get('vm1')?.owner, 'a', 'until an operator claims it');
    const claim = { type: 'claim', vm: 'vm1', epoch: 1, host: 'c', operator: 'olga' } as const;
    assert.equal(refusal(machine, claim), null);
  });

  it('can neither submit commands nor be given VMs once they are removed', () => {
    const machine = bootstrapped(register, dismiss('c'));
    const before = machine.encode();
    const late: readonly OwnershipCommand[] = [
      { type: 'register', vm: 'vm2', host: 'c' },
      { type: 'claim', vm: 'vm1', epoch: 1, host: 'c', operator: 'olga' },
      { type: 'begin', host: 'c', bootCount: 9, nonce: 'x' },
      { type: 'prepare', vm: 'vm1', epoch: 1, migrationId: 'm1', from: 'a', to: 'c' },
      learner('c'),
    ];
    for (const command of late) assert.equal(refusal(machine, command), 'unknownHost');
    assert.deepEqual(machine.encode(), before);
    assert.equal(machine.hosts.hostOf(3), 'c', 'the core may count on it for a moment');
  });

  it('transfer a vote in one log entry, and never remove the last voter', () => {
    const machine = bootstrapped({ type: 'join', host: 'd' }, learner('d', 'a'), vote('d'));
    assert.equal(describeRoles(machine), 'b2 voter, c3 voter, d4 voter');
    machine.apply(dismiss('b'));
    machine.apply(dismiss('c'));
    assert.equal(refusal(machine, dismiss('d')), 'lastVoter');
  });

  it('are unchanged after a restore from a snapshot', () => {
    const machine = bootstrapped({ type: 'join', host: 'd' }, learner('d', 'b'), dismiss('c'));
    const restored = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
    restored.restore(machine.encode());
    assert.deepEqual(restored.hosts.list(), machine.hosts.list());
    assert.deepEqual(restored.encode(), machine.encode());
    restored.apply({ type: 'join', host: 'e' });
    assert.equal(restored.hosts.hostNumberOf('e'), 5);
  });
});
