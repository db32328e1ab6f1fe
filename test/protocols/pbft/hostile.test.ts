/** One honest member, and messages that no honest primary sends. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PbftGroup } from '../../../sim/pbft/group.ts';
import { signedMessage } from '../../../sim/pbft/liars.ts';
import { sha256 } from '../../../sim/pbft/signing.ts';
import { encodeBatch } from '../../../src/protocols/pbft/batch.ts';
import type { Message, StatementMessage } from '../../../src/protocols/pbft/types.ts';

const FOUR = { cores: [1, 2, 3, 4], members: 4, seed: 1 };

/** A proposal by member 2 that contains its own request. */
function proposal(
  view: number,
  sequence: number,
  number: number,
): StatementMessage & { digest: string } {
  const batch = encodeBatch([signedMessage(2, { type: 'request', number, operations: [] }).signed]);
  const digest = sha256(batch);
  return {
    digest,
    ...signedMessage(2, { type: 'prePrepare', vote: { view, sequence, digest } }, { batch }),
  };
}

function tell(group: PbftGroup, message: Message): void {
  group.step(group.core(4), { type: 'message', from: 2, message });
  group.run(1_000);
}

test('a new primary gets no vote for a sequence number below the checkpoint of its view', () => {
  const group = new PbftGroup(FOUR);
  group.isConnected = () => false;
  const vote = { view: 0, sequence: 16, digest: 'a'.repeat(64) };
  const signatures = [1, 2, 3].map((member) => ({
    member,
    signature: signedMessage(member, { type: 'checkpoint', vote }).signed.signature,
  }));
  const leaving = {
    type: 'viewChange',
    view: 2,
    stable: { vote, signatures },
    prepared: [],
  } as const;
  const viewChanges = [1, 2, 3].map((member) => signedMessage(member, leaving).signed);
  tell(group, signedMessage(2, { type: 'newView', view: 2, viewChanges }));
  for (const sequence of [1, 16, 17]) tell(group, proposal(2, sequence, 1));
  const accepted = group
    .core(4)
    .records.flatMap((each) => (each.type === 'accepted' ? each.vote.sequence : []));
  assert.deepEqual(accepted, [17]);
});

test('proposals for future views that never start use bounded memory', () => {
  let served = 0;
  const group = new PbftGroup({
    ...FOUR,
    forge: (_from, _to, { type }) => {
      if (type === 'batch') served += 1;
      return [];
    },
  });
  const proposals = Array.from({ length: 300 }, (_, at) => proposal(2 + 4 * at, 1, at + 1));
  for (const each of proposals) tell(group, each);
  for (const { digest } of proposals) tell(group, { type: 'fetch', what: 'batch', digest });
  assert.ok(served > 0 && served <= 64, `${served} batches are kept`);
});

test("a late state transfer chunk does not roll a member's state back", () => {
  const late: Message[] = [];
  let isBehind = true;
  const group: PbftGroup = new PbftGroup({
    ...FOUR,
    limits: { checkpointEvery: 2, window: 8 },
    forge: (_from, to, message) => {
      const isHeld = message.type === 'chunk' || (isBehind && message.type !== 'stable');
      if (to.member !== 4 || !isHeld) return null;
      late.push(message);
      return [];
    },
  });
  const runTwo = (): void => {
    for (const text of ['x', 'y']) {
      group.propose(group.core(1), text);
      group.run(90_000);
    }
  };
  runTwo();
  assert.ok(group.run(500_000, () => late.some(({ type }) => type === 'chunk')));
  isBehind = false;
  for (const message of late.filter(({ type }) => type === 'statement')) tell(group, message);
  runTwo();
  assert.equal(group.core(4).pbft.status().stable, 4);
  for (const message of late.filter(({ type }) => type === 'chunk')) tell(group, message);
  assert.equal(group.core(4).pbft.status().stable, 4);
});
