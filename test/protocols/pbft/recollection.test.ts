import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type GroupOptions, PbftGroup } from '../../../sim/pbft/group.ts';
import { signedMessage } from '../../../sim/pbft/liars.ts';

const FOUR: GroupOptions = { cores: [1, 2, 3, 4], members: 4, seed: 1 };

function order(group: PbftGroup, count: number): void {
  const core = group.core(3);
  for (let at = 0; at < count; at += 1) {
    const id = group.propose(core, 'x');
    assert.ok(group.run(5_000_000, () => core.answers.has(id)));
    group.run(10_000);
  }
}

for (const [what, member, batches, restarted] of [
  ['a primary that forgot one batch', 1, 1, [1]],
  ['a backup that forgot two checkpoints', 4, 40, [4]],
  ['a primary that forgot a batch while all members restarted', 1, 1, [1, 2, 3, 4]],
] as const) {
  test(`${what} stops voting, also after later restarts, and is not accused`, () => {
    const group = new PbftGroup(FOUR);
    const core = group.core(member);
    order(group, 2);
    const copy = core.records;
    order(group, batches);
    core.records = copy;
    for (const members of [restarted, [member]]) {
      for (const each of members) group.start(group.core(each));
      group.propose(core, 'other');
      order(group, 1);
      assert.match(core.pbft.status().halted ?? '', /which its disk has no record of/);
      assert.equal(core.records, copy);
    }
    assert.deepEqual(
      group.cores.flatMap(({ convictions }) => convictions),
      [],
    );
  });
}

test('a forged message saying that a member signed a statement missing from its disk does not halt that member', () => {
  const { statement } = signedMessage(4, {
    type: 'viewChange',
    view: 9,
    stable: null,
    prepared: [],
  }).signed;
  const signed = { statement, signature: new Uint8Array(64) };
  const group = new PbftGroup(FOUR);
  const core = group.core(4);
  group.start(core);
  group.step(core, { type: 'message', from: 2, message: { type: 'reminder', word: signed } });
  order(group, 1);
  assert.equal(core.pbft.status().halted, null);
});
