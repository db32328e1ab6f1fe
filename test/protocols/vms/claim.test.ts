import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { VmHistory } from '../../../src/ports/ownership/history.ts';
import { Claim, type ClaimInput, type ClaimKnowledge } from '../../../src/protocols/vms/claim.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { Scene } from './scene.ts';

const REVIEW: ClaimInput = { type: 'review', nowUs: 0 };

/** Returns the step function for host a's claim of the VM v, with a deadline at time 10. */
function claim(
  scene: Scene,
  knows: Partial<ClaimKnowledge> = {},
  frozenCopyChoice: 'discard' | 'resume' | null = null,
): (input: ClaimInput) => string {
  const core = new Claim(
    {
      vm: 'v',
      operator: 'ann',
      from: null,
      frozenCopyChoice,
      unlessStopped: false,
      linkDownDeadlineUs: 10,
    },
    {
      self: 'a',
      isHostReachable: scene.known.isLinkUpTo,
      entry: () => scene.log.get('v'),
      history: () => null,
      isStopping: () => false,
      guest: () => undefined,
      unresponsivePid: () => undefined,
      source: () => null,
      ...knows,
    },
  );
  return (input) => {
    const texts = core.step(input).map((effect) => {
      if (effect.type !== 'finish') return effect.type;
      return effect.result.type === 'refused' ? effect.result.refusal.type : effect.result.type;
    });
    return texts.join(', ');
  };
}

test('a claim waits for the link to the owner to fail, and is proposed once', () => {
  const scene = Object.assign(new Scene(), { dead: [] as string[] });
  const step = claim(scene);
  assert.equal(step(REVIEW), 'awaitOwner');
  scene.dead = ['b'];
  assert.deepEqual(
    [step(REVIEW), step(REVIEW), step({ type: 'ownerReplied' })],
    ['propose', '', ''],
  );
  const outcome = succeeded({ ok: false, code: 'otherEpoch', vm: null } as const);
  assert.equal(step({ type: 'answered', outcome }), 'notTaken');
});

test('a claim is refused if the owner replies or its link stays up', () => {
  for (const input of [{ type: 'ownerReplied' }, { type: 'review', nowUs: 10 }] as const) {
    const step = claim(Object.assign(new Scene(), { dead: [] }));
    assert.deepEqual([step(REVIEW), step(input)], ['awaitOwner', 'ownerAnswers']);
  }
});

test('a waiting claim does not take the VM from a new owner that appeared in the meantime', () => {
  const scene = Object.assign(new Scene(), { dead: ['c'] });
  const step = claim(scene);
  step(REVIEW);
  scene.log.apply({ type: 'claim', vm: 'v', epoch: 1, host: 'c', operator: 'bob' });
  assert.equal(step(REVIEW), 'overtaken');
});

test('a claim does not resume a stale VM process on this host, whether or not that process responds', () => {
  assert.equal(claim(new Scene(), { guest: () => ({ migrationId: null }) })(REVIEW), 'oldCopyHere');
  assert.equal(claim(new Scene(), { unresponsivePid: () => 77 })(REVIEW), 'silentCopyHere');
});

test('a repeated claim gets a missed result only while that result still holds', () => {
  const scene = new Scene();
  scene.log.apply({ type: 'claim', vm: 'v', epoch: 1, host: 'a', operator: 'ann' });
  const earlier = (epoch: number) => () => ({ epoch, isCopyAlive: false });
  const repeat = (knows: Partial<ClaimKnowledge>, choice?: 'discard'): string =>
    claim(scene, { claimWithoutReceipt: earlier(1), ...knows }, choice)(REVIEW);
  const source = (copy: 'unknown' | 'undecided') => () => ({ migrationId: 'm', copy });
  const history = () => ({ ranEpoch: 2, claimedFrom: 'b' }) as VmHistory;
  assert.equal(repeat({}), 'claimed');
  assert.equal(repeat({ source: source('undecided') }), 'claimed');
  assert.equal(repeat({ source: source('undecided') }, 'discard'), 'discardCopy, claimed');
  assert.equal(repeat({ source: source('unknown') }), 'ownVm');
  assert.equal(repeat({ history }), 'ownVm');
  assert.equal(repeat({ claimWithoutReceipt: earlier(0) }), 'ownVm');
});

test('the receipt of a claim that resumes a frozen copy waits for the migration', () => {
  const scene = new Scene();
  scene.log.apply({ type: 'claim', vm: 'v', epoch: 1, host: 'a', operator: 'ann' });
  const step = claim(scene, { source: () => ({ migrationId: 'm', copy: 'undecided' }) }, 'resume');
  assert.deepEqual(
    [step(REVIEW), step(REVIEW), step({ type: 'sourceAnswered', copy: 'none' })],
    ['tellSource', '', 'claimed'],
  );
});
