import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PbftGroup } from '../../../sim/pbft/group.ts';
import { equivocating, selective, signedMessage } from '../../../sim/pbft/liars.ts';
import { runChaos } from './chaos.ts';

test('a primary that sends conflicting proposals is convicted by all other members, and replaced', () => {
  const forge = equivocating(1);
  const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 1, forge });
  const core = group.core(2);
  const id = group.propose(core, 'x');
  assert.ok(group.run(3_000_000, () => core.answers.has(id)));
  group.run(1_000_000);
  for (const member of [2, 3, 4]) {
    const { convictions, journal } = group.core(member);
    assert.deepEqual(journal.commands, ['2:x']);
    assert.ok(convictions.length > 0, `${member} knows`);
    assert.ok(convictions.every(({ accused }) => accused === 1));
  }
});

test('a backup that casts conflicting votes is convicted by all other members', () => {
  const group = new PbftGroup({
    cores: [1, 2, 3, 4],
    members: 4,
    seed: 1,
    forge: equivocating(4),
  });
  const core = group.core(2);
  const id = group.propose(core, 'x');
  assert.ok(group.run(1_000_000, () => core.answers.has(id)));
  group.run(1_000_000);
  for (const member of [1, 2, 3]) {
    const accused = group.core(member).convictions.map((conviction) => conviction.accused);
    assert.deepEqual([...new Set(accused)], [4], `${member} knows`);
  }
});

for (const [name, lie] of Object.entries({ equivocating, selective })) {
  test(`one ${name} member of four neither blocks the others nor makes them diverge`, () => {
    for (let seed = 1; seed <= 12; seed += 1) {
      const liar = 1 + (seed % 4);
      try {
        runChaos({ seed, members: 4, liars: [liar], forge: lie(liar) });
      } catch (cause) {
        throw new Error(`seed ${seed}`, { cause });
      }
    }
  });
}

test('signatures of a non-voting host never count toward a quorum', () => {
  const group = new PbftGroup({ cores: [1, 2, 3, 4, 5, 6, 7], members: 4, seed: 1 });
  const core = group.core(3);
  const leaving = [5, 6, 7].map((host) =>
    signedMessage(host, { type: 'viewChange', view: 2, stable: null, prepared: [] }),
  );
  const newView = signedMessage(2, {
    type: 'newView',
    view: 2,
    viewChanges: leaving.map(({ signed }) => signed),
  });
  for (const message of [...leaving, newView])
    group.step(core, { type: 'message', from: 2, message });
  const id = group.propose(group.core(5), 'x');
  assert.ok(group.run(100_000, () => group.core(5).answers.has(id)));
  assert.equal(core.pbft.status().view, 1);
  assert.deepEqual(
    core.convictions.map(({ accused, offence }) => [accused, offence]),
    [[2, 'invalid new view']],
  );
});

test('a request that is withheld from the primary does not cause a view change', () => {
  const group = new PbftGroup({ cores: [1, 2, 3, 4], members: 4, seed: 1 });
  group.isConnected = (from, to) => from.member !== 4 || to.member !== 1;
  const id = group.propose(group.core(4), 'x');
  assert.ok(group.run(5_000_000, () => group.core(4).answers.has(id)));
  assert.equal(group.core(2).pbft.status().view, 1);
});
