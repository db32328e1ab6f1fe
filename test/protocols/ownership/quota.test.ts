/** The size of all documents is a rule of the log, so it must change at one entry on every host. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { refusalOfProposal } from '../../../src/actors/era/proposals.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';

const MIB = 2 ** 20;
const UPGRADE = { type: 'upgrade', host: 'a', identity: 'ab'.repeat(16) } as const;

/** Format 3, because b runs an older release. */
function mixed(): OwnershipMachine {
  const machine = new OwnershipMachine({ initialVoters: ['a', 'b'] });
  machine.apply({ type: 'begin', host: 'a', bootCount: 1, nonce: buildStartNonce('a', '1') });
  machine.apply({
    type: 'begin',
    host: 'b',
    bootCount: 1,
    nonce: buildStartNonce('b', '1').slice(0, -3),
  });
  machine.apply(UPGRADE);
  assert.deepEqual(
    [machine.format.hasIdentity, machine.upgrade.hostsBlockingUpgrade()],
    [true, ['b']],
  );
  return machine;
}

function upgradeB(machine: OwnershipMachine): void {
  machine.apply({ type: 'begin', host: 'b', bootCount: 2, nonce: buildStartNonce('b', '2') });
}

function put(machine: OwnershipMachine, key: string, text: string): string {
  const revision = machine.documents.byKey.get(key)?.revision ?? 0;
  const answer = machine.apply({ type: 'put', host: 'a', key, revision, text });
  return answer.ok ? 'ok' : answer.code;
}

test('the document quota stays at 8 Mi characters until the log entry that enables format 4', () => {
  const first = mixed();
  // As in older releases, a document counts 300 more than its text, whatever its key and its bytes.
  assert.equal(put(first, 'wide', 'ü'.repeat(8 * MIB - 601)), 'ok');
  const restored = new OwnershipMachine({ initialVoters: ['a', 'b'] });
  restored.restore(first.encode());
  for (const machine of [first, restored]) {
    assert.deepEqual([put(machine, 'k', 'xx'), put(machine, 'k', 'x')], ['full', 'ok']);
    assert.equal(put(machine, 'k', 'ü'), 'ok');
    upgradeB(machine);
    assert.equal(put(machine, 'k', 'xx'), 'full');
    machine.apply(UPGRADE);
    assert.equal(put(machine, 'k', 'xx'), 'ok');
  }
});

test('the document quota is 96 MiB in format 4, and a document may still shrink when it is exceeded', () => {
  const machine = mixed();
  upgradeB(machine);
  machine.apply(UPGRADE);
  assert.equal(put(machine, 'large', 'x'.repeat(96 * MIB - 1_000)), 'ok');
  assert.deepEqual(
    [put(machine, 'k', 'ü'.repeat(300)), put(machine, 'k', 'x'.repeat(300))],
    ['full', 'ok'],
  );
  machine.documents.overwrite('more', 'x'.repeat(1_000));
  assert.deepEqual([put(machine, 'k', 'x'.repeat(301)), put(machine, 'k', 'x')], ['full', 'ok']);
});

test('neither writing nor loading a snapshot copies a document', () => {
  const machine = mixed();
  put(machine, 'k', 'x'.repeat(10_000));
  const encoded = machine.documents.byKey.get('k')?.encoded ?? assert.fail();
  assert.ok(machine.encodeInParts().includes(encoded));
  const snapshot = machine.encode();
  assert.deepEqual(Buffer.concat(machine.encodeInParts()), Buffer.from(snapshot));
  machine.restore(snapshot);
  assert.equal(machine.documents.byKey.get('k')?.encoded.buffer, snapshot.buffer);
});

test('the log holds up to 4,096 registered VMs before the upgrade to data format 4, and 8,192 after it', () => {
  const machine = mixed();
  let count = 0;
  const fill = (): number => {
    while (machine.apply({ type: 'register', vm: `vm${count}`, host: 'a' }).ok) count += 1;
    return count;
  };
  assert.equal(fill(), 4096);
  upgradeB(machine);
  assert.equal(fill(), 4096);
  machine.apply(UPGRADE);
  assert.equal(fill(), 8192);
});

test('a cluster whose state exceeds the size limit of PBFT cannot switch to PBFT', () => {
  const machine = new OwnershipMachine({ initialVoters: ['a', 'b', 'c', 'd'] });
  const refusal = () =>
    refusalOfProposal({ engine: 'pbft', adds: null, removes: null }, machine, () => true);
  machine.documents.overwrite('first', 'x'.repeat(15 * MIB));
  assert.equal(refusal(), null);
  machine.documents.overwrite('second', 'x'.repeat(2 * MIB));
  assert.match(refusal()?.message ?? '', /at most 16.0 MiB/);
});
