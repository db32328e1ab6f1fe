import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulatedVoterKey } from '../../../sim/pbft/dependencies.ts';
import type { EraProposal, OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { AuthorCheckingApplication } from '../../../src/protocols/ownership/author-check.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';

const BOOTSTRAP = { engine: 'pbft', initialVoters: ['a', 'b', 'c', 'd'] } as const;
const VM = { vm: 'vm1', epoch: 1 } as const;
const TO_RAFT: EraProposal = { engine: 'raft', adds: null, removes: null, voterKeys: [] };

/**
 * Restores the state machine from a checkpoint before every command, which exposes any state that
 * checkpoints omit.
 */
class Log {
  machine = new OwnershipMachine(BOOTSTRAP);

  constructor() {
    this.propose('a', { type: 'register', vm: 'vm1', host: 'a' });
  }

  propose(author: string, command: OwnershipCommand): string | undefined {
    const state = this.machine.encode();
    this.machine = new OwnershipMachine(BOOTSTRAP);
    this.machine.restore(state);
    const answer = decodeAnswer(
      new AuthorCheckingApplication(this.machine).execute(encodeCommand(command), author),
    );
    return answer?.ok ? 'ok' : answer?.code;
  }

  consents(host: string, proposal: EraProposal, author: string = host): string | undefined {
    return this.propose(author, {
      type: 'consent',
      era: 1,
      host,
      proposal,
      atMs: 7,
      why: 'so',
    });
  }
}

test('a destination can commit a migration only after the source itself has recorded its freeze for that migration', () => {
  const log = new Log();
  const attestFreeze = (author: string, host: string, inFavourOf: string) =>
    log.propose(author, { type: 'attestFreeze', ...VM, host, inFavourOf });
  const commit = () => log.propose('b', { type: 'commit', ...VM, migrationId: 'm2', host: 'b' });
  log.propose('a', { type: 'prepare', ...VM, migrationId: 'm1', from: 'a', to: 'b' });
  assert.equal(attestFreeze('a', 'a', 'm1'), 'ok');
  log.propose('a', { type: 'abort', ...VM, migrationId: 'm1', host: 'a', reason: '' });
  log.propose('a', { type: 'prepare', ...VM, migrationId: 'm2', from: 'a', to: 'b' });
  assert.deepEqual(
    [
      attestFreeze('b', 'a', 'm2'),
      attestFreeze('b', 'b', 'm2'),
      attestFreeze('a', 'a', 'm1'),
      commit(),
    ],
    ['otherOwner', 'otherOwner', 'otherMigration', 'notFenced'],
  );
  assert.deepEqual([attestFreeze('a', 'a', 'm2'), commit(), commit()], ['ok', 'ok', 'ok']);
  assert.ok(log.machine.attestations.isEmpty);
});

test("a claim on a VM needs another voter's attestation for that claimant, made since the owner last started", () => {
  const log = new Log();
  const claimAfter = (host: string, inFavourOf: string) => {
    log.propose(host, { type: 'vouch', ...VM, host, inFavourOf });
    return log.propose('b', { type: 'claim', ...VM, host: 'b', operator: 'ada' });
  };
  log.propose('d', { type: 'vouch', ...VM, host: 'd', inFavourOf: 'b' });
  log.propose('a', { type: 'begin', host: 'a', bootCount: 2, nonce: 'x' });
  assert.deepEqual(
    [claimAfter('b', 'b'), claimAfter('c', 'd'), claimAfter('c', 'b')],
    ['notVouched', 'notVouched', 'ok'],
  );
});

test('a consensus era ends when a quorum approves the same reconfiguration, and later entries change nothing', () => {
  const log = new Log();
  const voterKeys = [...'abcde'].map((host, at) => simulatedVoterKey(host, at));
  const adding: EraProposal = { engine: 'pbft', adds: 'e', removes: null, voterKeys };
  assert.equal(log.consents('d', { ...adding, voterKeys: voterKeys.slice(1) }), 'unfitMotion');
  for (const host of ['a', 'a', 'b']) log.consents(host, adding);
  log.consents('c', adding, 'a');
  log.consents('c', TO_RAFT);
  log.consents('d', { ...adding, voterKeys: voterKeys.with(4, simulatedVoterKey('e', 99)) });
  assert.equal(log.machine.eraVoting.passedProposal, null);
  log.consents('c', adding);
  const last = log.machine.encode();
  assert.equal(log.propose('a', { type: 'withdraw', era: 1, host: 'a' }), 'eraOver');
  assert.equal(log.propose('a', { type: 'register', vm: 'vm2', host: 'a' }), 'eraOver');
  assert.deepEqual(log.machine.encode(), last);

  log.machine.beginEra(last);
  log.consents('a', TO_RAFT);
  assert.deepEqual(log.machine.eraVoting.votesByProposal, [], 'a late consent is of its own era');
  assert.deepEqual(log.machine.eraVoting.era, {
    number: 2,
    engine: 'pbft',
    sinceMs: 7,
    why: 'so',
    voterKeys,
  });
  assert.deepEqual(log.machine.hosts.voters(), [...'abcde']);
});
