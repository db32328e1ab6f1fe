/** A source and a destination share one log, which applies commands only when the test says so. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulatedVoterKey } from '../../../sim/pbft/dependencies.ts';
import { AppliedLog } from '../../../src/actors/consensus/applied-log.ts';
import { VerifyingOwnership } from '../../../src/actors/era/verifying-ownership.ts';
import type { Ownership } from '../../../src/ports/group/ownership.ts';
import type { EngineName } from '../../../src/ports/ownership/types.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { HEALTHY_RAFT_CLUSTER } from '../../util/group-view.ts';

const initialVoters = [...'abcd'];
const MIGRATION = { vm: 'vm1', epoch: 1, migrationId: 'm1' } as const;

function prepared(engine: EngineName) {
  const log = new AppliedLog({ initialVoters, engine }, () => {});
  const queue: (() => void)[] = [];
  const inner: Ownership = {
    propose: ([command], _, done) => queue.push(() => done(succeeded(log.machine.apply(command)))),
    get: (vm) => log.machine.get(vm),
    history: () => null,
    isStopping: () => false,
    highestRetiredEpoch: () => 0,
    list: () => log.machine.list(),
    onChange: (listener) => log.ownershipListeners.push(listener),
    group: () => ({ ...HEALTHY_RAFT_CLUSTER, ...log.group() }),
  };
  log.machine.apply({ type: 'register', vm: 'vm1', host: 'a' });
  log.machine.apply({ type: 'prepare', ...MIGRATION, from: 'a', to: 'b' });
  const answers: unknown[] = [];
  return {
    log,
    queue,
    source: new VerifyingOwnership('a', inner, log),
    commit: () =>
      new VerifyingOwnership('b', inner, log).propose(
        [{ type: 'commit', ...MIGRATION, host: 'b' }],
        null,
        (outcome) => {
          answers.push(outcome.ok && outcome.value.vm?.owner);
        },
      ),
    /** Applies the queued commands, and returns the owner named in each answer to the commit. */
    run: () => {
      while (queue.length > 0) {
        queue.shift()?.();
        log.activeStateHooks().onApplied(0);
      }
      return answers;
    },
  };
}

test("under PBFT, a migration's commit waits until the source has reported the VM frozen", () => {
  const { source, commit, run } = prepared('pbft');
  commit();
  assert.deepEqual(run(), []);
  source.recordFreeze('m1');
  assert.deepEqual(run(), ['b']);
});

test("a commit that is waiting for the source's freeze is answered when the source aborts the migration", () => {
  const { source, commit, run } = prepared('pbft');
  commit();
  source.propose([{ type: 'abort', ...MIGRATION, host: 'a', reason: '' }], null, () => {});
  assert.deepEqual(run(), ['a']);
});

test('freezing a VM adds no log entry under Raft, but is logged if the cluster switches to PBFT before the commit', () => {
  const { log, queue, source, commit, run } = prepared('raft');
  source.recordFreeze('m1');
  assert.equal(queue.length, 0);
  const voterKeys = initialVoters.map((host, at) => simulatedVoterKey(host, at));
  const proposal = { engine: 'pbft', adds: null, removes: null, voterKeys } as const;
  log.machine.apply({ type: 'consent', era: 1, host: 'c', proposal, atMs: 1, why: '' });
  log.beginEra({ initialVoters, stateAfterLastEntry: log.machine.encode() });
  commit();
  assert.deepEqual(run(), ['b']);
});

test('under PBFT, repeating a successful claim of a VM succeeds without new consent from other hosts', () => {
  const { log, source, run } = prepared('pbft');
  const answers: unknown[] = [];
  const claim = (host: string, epoch: number, operator = 'ada'): void => {
    source.propose([{ type: 'claim', vm: 'vm1', epoch, host, operator }], null, (outcome) => {
      answers.push(outcome.ok ? outcome.value.ok || outcome.value.code : outcome.error.code);
    });
    run();
  };
  log.machine.apply({ type: 'vouch', vm: 'vm1', epoch: 1, host: 'c', inFavourOf: 'b' });
  claim('b', 1);
  claim('b', 1);
  claim('b', 1, 'bob');
  claim('a', 2);
  assert.deepEqual(answers, [true, true, 'otherEpoch', 'ERR_DWCP_CONSENT']);
});
