import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EngineName } from '../../../src/ports/ownership/types.ts';
import { AuthorCheckingApplication } from '../../../src/protocols/ownership/author-check.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce, NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';

const INITIAL_VOTERS = ['a', 'b', 'c', 'd'];
const IDENTITY = 'ab'.repeat(16);
const UPGRADE = { type: 'upgrade', host: 'a', identity: IDENTITY } as const;
const NO_COMMAND = Uint8Array.of(254);

function begun(hosts: readonly string[], engine: EngineName = 'raft'): OwnershipMachine {
  const machine = new OwnershipMachine({ initialVoters: INITIAL_VOTERS, engine });
  for (const host of hosts) begin(machine, host, 1, buildStartNonce(host, '1'));
  return machine;
}

function begin(machine: OwnershipMachine, host: string, bootCount: number, nonce: string): boolean {
  return machine.apply({ type: 'begin', host, bootCount, nonce }).ok;
}

function assertIgnored(machine: OwnershipMachine, execute = machine.execute.bind(machine)): void {
  const before = machine.encode();
  assert.deepEqual(execute(encodeCommand(UPGRADE)), execute(NO_COMMAND));
  assert.deepEqual(machine.encode(), before);
  assert.equal(machine.format.hasIdentity, false);
}

test('the upgrade waits for a voter that never started, and for one of an older release', () => {
  const machine = begun(['a', 'b', 'c']);
  assertIgnored(machine);
  begin(machine, 'd', 1, `${NONCE_MARKS.format2}3f`);
  assert.deepEqual(machine.upgrade.hostsBlockingUpgrade(), ['d']);
  assertIgnored(machine);
  begin(machine, 'd', 2, buildStartNonce('d', '2'));
  assert.equal(machine.apply(UPGRADE).ok, true);
  assert.equal(machine.upgrade.identity, IDENTITY);
});

test('the upgrade waits for a host that joined but never started, and for one that was downgraded', () => {
  const machine = begun(INITIAL_VOTERS);
  machine.apply({ type: 'join', host: 'e' });
  begin(machine, 'b', 2, `${NONCE_MARKS.format2}3f`);
  assert.deepEqual(machine.upgrade.hostsBlockingUpgrade(), ['b', 'e']);
  assertIgnored(machine);
});

test('hosts that boot with the current nonce format pass the older check for document support', () => {
  assert.deepEqual(begun(INITIAL_VOTERS).votersBeforeFormat2(), []);
});

test('an upgrade on behalf of another host, or after the end of an era, is treated as an unknown command', () => {
  const wary = begun(INITIAL_VOTERS, 'pbft');
  assertIgnored(wary, (bytes) => new AuthorCheckingApplication(wary).execute(bytes, 'b'));
  const proposal = { engine: 'raft', voterKeys: [], adds: null, removes: null } as const;
  for (const host of INITIAL_VOTERS)
    wary.apply({ type: 'consent', era: 1, host, atMs: 0, why: '', proposal });
  assert.notEqual(wary.eraVoting.passedProposal, null);
  assertIgnored(wary);
});

test('the first cluster identity is kept, also across a snapshot, and a malformed one is ignored', () => {
  const machine = begun(INITIAL_VOTERS);
  const before = machine.encode();
  assert.equal(machine.apply({ ...UPGRADE, identity: 'x' }).ok, false);
  machine.apply(UPGRADE);
  machine.apply({ ...UPGRADE, identity: 'cd'.repeat(16) });
  const copy = begun([]);
  copy.restore(machine.encode());
  assert.equal(copy.upgrade.identity, IDENTITY);
  assert.deepEqual(copy.encode(), machine.encode());
  copy.restore(before);
  assert.equal(copy.format.hasIdentity, false);
});

test('after the upgrade a host cannot start with an older release or another data directory', () => {
  const machine = begun(INITIAL_VOTERS);
  machine.apply(UPGRADE);
  assert.equal(begin(machine, 'a', 9, `${NONCE_MARKS.format2}3f`), false);
  assert.equal(begin(machine, 'a', 9, buildStartNonce('emptied', '9')), false);
  assert.equal(begin(machine, 'a', 2, buildStartNonce('a', '2')), true);
});
