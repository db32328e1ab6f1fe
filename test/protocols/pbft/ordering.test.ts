import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PbftGroup } from '../../../sim/pbft/group.ts';

const SECOND_US = 1_000_000;

test('four members execute every command once, in the same order', () => {
  const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 1 });
  const ids = group.cores.flatMap((core) =>
    Array.from({ length: 50 }, (_, at) => [core, group.propose(core, `c${at}`)] as const),
  );
  assert.ok(group.run(SECOND_US, () => ids.every(([core, id]) => core.answers.has(id))));
  group.run(SECOND_US);
  const [first, ...others] = group.cores.map(({ journal }) => journal.commands);
  assert.equal(first?.length, 200);
  for (const commands of others) assert.deepEqual(commands, first);
  assert.deepEqual(
    group.cores.flatMap(({ convictions }) => convictions),
    [],
  );
});

test('a silent primary is replaced within twice the time-out', () => {
  const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 2 });
  group.crash(group.core(1));
  const core = group.core(3);
  const id = group.propose(core, 'x');
  assert.ok(group.run(2 * SECOND_US, () => core.answers.has(id)));
  assert.equal(core.pbft.status().view, 2);
});

test('a member that was offline catches up completely when it returns', () => {
  const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 3 });
  const away = group.core(4);
  const core = group.core(2);
  group.crash(away);
  for (let at = 0; at < 100; at += 1) {
    const id = group.propose(core, `c${at}`);
    assert.ok(
      group.run(SECOND_US, () => core.answers.has(id)),
      `answer ${at}`,
    );
  }
  group.start(away);
  assert.ok(group.run(5 * SECOND_US, () => away.journal.commands.length === 100));
});
