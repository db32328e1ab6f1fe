import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulatedVoterKey } from '../../../sim/pbft/parts.ts';
import type { Motion, OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { AuthorCheck } from '../../../src/protocols/consensus/author-check.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';

const BOOTSTRAP = { engine: 'pbft', initialVoters: ['a', 'b', 'c', 'd'] } as const;
const VM = { vm: 'vm1', epoch: 1 } as const;
const TO_RAFT: Motion = { engine: 'raft', adds: null, removes: null, voterKeys: [] };

/**
 * Restores the state machine from a checkpoint before every command, which exposes any state that
 * checkpoints omit.
 */
class Log {
  machine = new OwnershipMachine(BOOTSTRAP);

  constructor() {
    this.says('a', { type: 'register', vm: 'vm1', host: 'a' });
  }

  says(author: string, command: OwnershipCommand): string | undefined {
    const state = this.machine.encode();
    this.machine = new OwnershipMachine(BOOTSTRAP);
    this.machine.restore(state);
    const answer = decodeAnswer(
      new AuthorCheck(this.machine).execute(encodeCommand(command), author),
    );
    return answer?.ok ? 'ok' : answer?.code;
  }

  consents(host: string, motion: Motion, author: string = host): string | undefined {
    return this.says(author, { type: 'consent', era: 1, host, motion, atMs: 7, why: 'so' });
  }
}

test('a destination can commit a migration only after the source itself has recorded its freeze for that migration', () => {
  const log = new Log();
  const fence = (author: string, host: string, inFavourOf: string) =>
    log.says(author, { type: 'fence', ...VM, host, inFavourOf });
  const commit = () => log.says('b', { type: 'commit', ...VM, migrationId: 'm2', host: 'b' });
  log.says('a', { type: 'prepare', ...VM, migrationId: 'm1', from: 'a', to: 'b' });
  assert.equal(fence('a', 'a', 'm1'), 'ok');
  log.says('a', { type: 'abort', ...VM, migrationId: 'm1', host: 'a', reason: '' });
  log.says('a', { type: 'prepare', ...VM, migrationId: 'm2', from: 'a', to: 'b' });
  assert.deepEqual(
    [fence('b', 'a', 'm2'), fence('b', 'b', 'm2'), fence('a', 'a', 'm1'), commit()],
    ['otherOwner', 'otherOwner', 'otherMigration', 'notFenced'],
  );
  assert.deepEqual([fence('a', 'a', 'm2'), commit(), commit()], ['ok', 'ok', 'ok']);
  assert.ok(log.machine.testimonies.isEmpty);
});

test("a claim on a VM needs another voter's attestation for that claimant, made since the owner last started", () => {
  const log = new Log();
  const claimAfter = (host: string, inFavourOf: string) => {
    log.says(host, { type: 'vouch', ...VM, host, inFavourOf });
    return log.says('b', { type: 'claim', ...VM, host: 'b', operator: 'ada' });
  };
  log.says('d', { type: 'vouch', ...VM, host: 'd', inFavourOf: 'b' });
  log.says('a', { type: 'begin', host: 'a', bootCount: 2, nonce: 'x' });
  assert.deepEqual(
    [claimAfter('b', 'b'), claimAfter('c', 'd'), claimAfter('c', 'b')],
    ['notVouched', 'notVouched', 'ok'],
  );
});

test('an era ends when a quorum approves the same reconfiguration, and no later entry changes its final state', () => {
  const log = new Log();
  const voterKeys = [...'abcde'].map((host, at) => simulatedVoterKey(host, at));
  const adding: Motion = { engine: 'pbft', adds: 'e', removes: null, voterKeys };
  assert.equal(log.consents('d', { ...adding, voterKeys: voterKeys.slice(1) }), 'unfitMotion');
  for (const host of ['a', 'a', 'b']) log.consents(host, adding);
  log.consents('c', adding, 'a');
  log.consents('c', TO_RAFT);
  log.consents('d', { ...adding, voterKeys: voterKeys.with(4, simulatedVoterKey('e', 99)) });
  assert.equal(log.machine.charter.carried, null);
  log.consents('c', adding);
  const last = log.machine.encode();
  assert.equal(log.says('a', { type: 'withdraw', era: 1, host: 'a' }), 'eraOver');
  assert.equal(log.says('a', { type: 'register', vm: 'vm2', host: 'a' }), 'eraOver');
  assert.deepEqual(log.machine.encode(), last);

  log.machine.beginEra(last);
  log.consents('a', TO_RAFT);
  assert.deepEqual(log.machine.charter.backings, [], 'a late consent is of its own era');
  assert.deepEqual(log.machine.charter.era, {
    number: 2,
    engine: 'pbft',
    sinceMs: 7,
    why: 'so',
    voterKeys,
  });
  assert.deepEqual(log.machine.hosts.voters(), [...'abcde']);
});
