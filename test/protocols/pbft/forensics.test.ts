/**
 * Members 1 and 2 of four lie. Honest member 3 executed one batch in view 1, and honest member 4
 * executes a different one in its place.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { courtOf } from '../../../sim/checkers/pbft/court.ts';
import { PbftWatch } from '../../../sim/checkers/pbft/watch.ts';
import { PbftGroup } from '../../../sim/pbft/group.ts';
import { signedMessage } from '../../../sim/pbft/liars.ts';
import { evaluateFaultProof } from '../../../src/protocols/pbft/evidence/evidence.ts';
import { findFaultyReplicas } from '../../../src/protocols/pbft/evidence/forensics.ts';
import type {
  Certificate,
  Effect,
  SignedStatement,
  Vote,
} from '../../../src/protocols/pbft/types.ts';

const court = courtOf(4);
const vote: Vote = { view: 1, sequence: 1, digest: 'a'.repeat(64) };
const rival: Vote = { ...vote, digest: 'b'.repeat(64) };

function certificate(kind: 'prepare' | 'commit', vote: Vote, signers: number[]): Certificate {
  const signatures = signers.map((member) => {
    const type = kind === 'prepare' && member === vote.view ? 'prePrepare' : kind;
    return { member, signature: signedMessage(member, { type, vote }).signed.signature };
  });
  return { vote, signatures };
}

const ran = certificate('commit', vote, [1, 2, 3]);
const ranLater = certificate('commit', { ...rival, view: 4 }, [1, 2, 4]);
const prepared = certificate('prepare', vote, [1, 2, 3]);
const preparedRival = certificate('prepare', rival, [1, 2, 4]);

function viewChange(member: number, ...prepared: Certificate[]): SignedStatement {
  return signedMessage(member, { type: 'viewChange', view: 4, stable: null, prepared }).signed;
}

function newView(...viewChanges: SignedStatement[]): SignedStatement {
  return signedMessage(4, { type: 'newView', view: 4, viewChanges }).signed;
}

function verdicts(other: Certificate, ...newViews: SignedStatement[]): string[] {
  return findFaultyReplicas(court, other, ran, newViews).map(
    (each) => `${each.accused}: ${each.offence}`,
  );
}

test('a fork within a view convicts the members that committed both batches', () => {
  const other = certificate('commit', rival, [1, 2, 4]);
  assert.deepEqual(verdicts(other), ['1: two commits', '2: two commits']);
});

test('a fork across views convicts the members that omitted their commit from the view change', () => {
  const founding = newView(viewChange(4), viewChange(1), viewChange(2));
  assert.deepEqual(verdicts(ranLater, founding), ['1: forgotten commit', '2: forgotten commit']);
});

test('a fork caused by a conflicting certificate convicts its signers, not the member that relayed it', () => {
  const truthful = [viewChange(1, prepared), viewChange(3, prepared)];
  const founding = newView(viewChange(4, preparedRival), ...truthful);
  assert.deepEqual(verdicts(ranLater, founding), ['1: two votes', '2: two votes']);
});

test("a VIEW-CHANGE whose certificate conflicts with the sender's own commit is judged a forgotten commit", () => {
  const commit = signedMessage(2, { type: 'commit', vote }).signed;
  assert.equal(
    evaluateFaultProof(court, [commit, viewChange(2, preparedRival)])?.offence,
    'forgotten commit',
  );
  assert.equal(evaluateFaultProof(court, [commit, viewChange(2, prepared)]), null);
});

test('a member convicts another that prepares one batch and commits a second in the same view', () => {
  const offencesAfter = (committed: Vote): string[] => {
    const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 1 });
    const statements = [
      signedMessage(2, { type: 'prepare', vote }),
      signedMessage(2, { type: 'commit', vote: committed }),
    ];
    for (const message of statements)
      group.step(group.core(3), { type: 'message', from: 2, message });
    group.run(10_000);
    return group.core(4).convictions.map(({ offence }) => offence);
  };
  assert.deepEqual(offencesAfter(rival), ['two votes']);
  assert.deepEqual(offencesAfter(vote), []);
  assert.deepEqual(offencesAfter({ ...rival, view: 2 }), []);
});

test("the fork checker needs the NEW-VIEW message, and reads it from an honest primary's disk", () => {
  const violationsWith = (...effects: Effect[]): string[] => {
    const violations: string[] = [];
    const world = { violate: (checker: string) => violations.push(checker), sometimes: () => {} };
    const watch = new PbftWatch(world, 4, new Set([1, 2]));
    const { status } = new PbftGroup({ cores: [1], members: 4, seed: 1 }).core(1).pbft;
    const does = (member: number, ...done: Effect[]): unknown =>
      watch.observed(member, { status, step: () => done }).step({ type: 'start' }, 0);
    does(3, { type: 'executed', certificate: ran });
    does(4, ...effects, { type: 'executed', certificate: ranLater });
    return violations;
  };
  const founding = newView(viewChange(4), viewChange(1), viewChange(2));
  const records = [{ type: 'entered', newView: founding }] as const;
  assert.deepEqual(violationsWith(), ['enough-culprits']);
  assert.deepEqual(violationsWith({ type: 'persist', token: 1, records, replaces: false }), []);
});
