import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type ChangeResult,
  changeConfiguration,
} from '../../../src/protocols/raft/configuration/change.ts';
import {
  EMPTY_CONFIGURATION,
  membersOf,
  votersOnly,
} from '../../../src/protocols/raft/configuration/configuration.ts';
import type { Configuration } from '../../../src/protocols/raft/data.ts';
import type { ConfigurationChange, ConfigurationMode } from '../../../src/protocols/raft/types.ts';
import { fc } from '../../util/fast-check.ts';

const someChange: fc.Arbitrary<ConfigurationChange> = fc.record({
  op: fc.constantFrom('addVoter', 'addLearner', 'remove', 'update'),
  id: fc.integer({ min: 0, max: 5 }),
});
const someStep = fc.record({
  mode: fc.constantFrom<ConfigurationMode>('simple', 'simple', 'enterJoint', 'leaveJoint'),
  changes: fc.array(someChange, { maxLength: 3 }),
  autoLeave: fc.boolean(),
});

const plain = (ids: ReadonlySet<number>): string => [...ids].join(' ');
const shown = (c: Configuration): string =>
  `${plain(c.voters)} / ${plain(c.votersOutgoing)} / ${plain(c.learners)} / ${plain(c.learnersNext)}`;

/**
 * The reference model: each replica's role in the new configuration, and the voters of the old one.
 */
interface Model {
  readonly now: Map<number, 'voter' | 'learner'>;
  readonly old: Set<number>;
  autoLeave: boolean;
}

function modelStep(
  model: Model,
  mode: ConfigurationMode,
  changes: readonly ConfigurationChange[],
  autoLeave: boolean,
): Model | null {
  const votersOf = (t: Model) => [...t.now].filter(([, as]) => as === 'voter').map(([id]) => id);
  const next: Model = { now: new Map(model.now), old: new Set(model.old), autoLeave: false };
  if (mode === 'leaveJoint') {
    if (model.old.size === 0 || changes.length > 0) return null;
    next.old.clear();
    return next;
  }
  if (model.old.size > 0) return null;
  const before = votersOf(model);
  for (const { op, id } of changes) {
    if (id === 0) continue;
    if (op === 'addVoter') next.now.set(id, 'voter');
    if (op === 'addLearner') next.now.set(id, 'learner');
    if (op === 'remove') next.now.delete(id);
  }
  const after = votersOf(next);
  if (after.length === 0) return null;
  if (mode === 'enterJoint') {
    if (before.length === 0) return null;
    for (const id of before) next.old.add(id);
    next.autoLeave = autoLeave;
    return next;
  }
  const moved = new Set(
    [...before, ...after].filter((id) => before.includes(id) !== after.includes(id)),
  );
  return moved.size > 1 ? null : next;
}

function shownModel(model: Model): string {
  const sorted = (ids: Iterable<number>) => new Set([...ids].sort((a, b) => a - b));
  const as = (what: string) => [...model.now].filter(([, is]) => is === what).map(([id]) => id);
  return shown({
    voters: sorted(as('voter')),
    votersOutgoing: sorted(model.old),
    learners: sorted(as('learner').filter((id) => !model.old.has(id))),
    learnersNext: sorted(as('learner').filter((id) => model.old.has(id))),
    autoLeave: model.autoLeave,
  });
}

function majorities(ids: ReadonlySet<number>): number[][] {
  const all = [...ids];
  const groups: number[][] = [];
  for (let mask = 0; mask < 1 << all.length; mask += 1) {
    const group = all.filter((_, at) => (mask >> at) % 2 === 1);
    if (group.length * 2 > all.length) groups.push(group);
  }
  return groups;
}

/**
 * Whether the two configurations have disjoint quorums. A joint configuration needs a quorum in
 * both halves.
 */
function mayDisagree(a: Configuration, b: Configuration): boolean {
  const quorums = (c: Configuration): number[][] =>
    c.votersOutgoing.size === 0
      ? majorities(c.voters)
      : majorities(c.voters).flatMap((x) => majorities(c.votersOutgoing).map((y) => [...x, ...y]));
  return quorums(a).some((x) => quorums(b).some((y) => !x.some((id) => y.includes(id))));
}

test('every sequence of configuration changes gives the same results and refusals as the reference model', () => {
  fc.assert(
    fc.property(fc.array(someStep, { maxLength: 12 }), (steps) => {
      let configuration = EMPTY_CONFIGURATION;
      let model: Model = { now: new Map(), old: new Set(), autoLeave: false };
      for (const { mode, changes, autoLeave } of steps) {
        const result = changeConfiguration(configuration, mode, changes, { autoLeave });
        const expected = modelStep(model, mode, changes, autoLeave);
        assert.equal(result.ok, expected !== null, `${mode} from ${shown(configuration)}`);
        if (!result.ok || expected === null) continue;
        assert.equal(shown(result.configuration), shownModel(expected));
        assert.equal(result.configuration.autoLeave, expected.autoLeave);
        configuration = result.configuration;
        model = expected;
      }
    }),
    { numRuns: 400 },
  );
});

test('the quorums of two consecutive configurations always intersect', () => {
  fc.assert(
    fc.property(fc.array(someStep, { maxLength: 8 }), (steps) => {
      let configuration = votersOnly([1, 2, 3]);
      for (const { mode, changes, autoLeave } of steps) {
        const result = changeConfiguration(configuration, mode, changes, { autoLeave });
        if (!result.ok) continue;
        assert.ok(!mayDisagree(configuration, result.configuration), shown(result.configuration));
        configuration = result.configuration;
      }
    }),
    { numRuns: 150 },
  );
  assert.ok(mayDisagree(votersOnly([1, 2, 3]), votersOnly([1, 4, 5])), 'the check can fail');
});

test('each invalid configuration change is refused with its own error code', () => {
  const three = votersOnly([1, 2, 3]);
  const enter = changeConfiguration(three, 'enterJoint', [], { autoLeave: true });
  assert.ok(enter.ok);
  const code = (
    c: Configuration,
    mode: ConfigurationMode,
    ...changes: ConfigurationChange[]
  ): string => {
    const result: ChangeResult = changeConfiguration(c, mode, changes, { autoLeave: false });
    return result.ok ? 'ok' : result.code;
  };
  const remove = (id: number): ConfigurationChange => ({ op: 'remove', id });
  assert.equal(code(three, 'leaveJoint'), 'notJoint');
  assert.equal(code(enter.configuration, 'simple', remove(1)), 'alreadyJoint');
  assert.equal(code(enter.configuration, 'enterJoint', remove(1)), 'alreadyJoint');
  assert.equal(code(enter.configuration, 'leaveJoint', remove(1)), 'changesOnLeave');
  assert.equal(code(EMPTY_CONFIGURATION, 'enterJoint'), 'noVoters');
  assert.equal(code(votersOnly([1]), 'simple', remove(1)), 'noVoters');
  assert.equal(code(three, 'enterJoint', remove(1), remove(2), remove(3)), 'noVoters');
  assert.equal(code(three, 'simple', remove(1), remove(2)), 'notSimple');
  assert.equal(code(three, 'simple', remove(1.5)), 'badId');
  assert.equal(code(three, 'simple', remove(0)), 'ok');
});

test('a demoted voter votes in the old half until the joint configuration is left', () => {
  const entered = changeConfiguration(
    votersOnly([1, 2, 3]),
    'enterJoint',
    [{ op: 'addLearner', id: 3 }],
    { autoLeave: true },
  );
  assert.ok(entered.ok);
  assert.equal(shown(entered.configuration), '1 2 / 1 2 3 /  / 3');
  assert.ok(entered.configuration.autoLeave);
  assert.deepEqual(membersOf(entered.configuration), [1, 2, 3]);
  const left = changeConfiguration(entered.configuration, 'leaveJoint', [], { autoLeave: true });
  assert.ok(left.ok);
  assert.equal(shown(left.configuration), '1 2 /  / 3 / ');
  assert.ok(!left.configuration.autoLeave);
});
