import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createReplica, type Delta, type Replica } from '../../../src/crdt.ts';
import { CausalContext } from '../../../src/protocols/crdt/causal-context.ts';
import { DotStore } from '../../../src/protocols/crdt/dot-store.ts';
import { planted } from '../../sim/planted.ts';
import { fc } from '../../util/fast-check.ts';

/** Small domains make operations conflict often. */
const operation = fc.record({
  by: fc.nat(2),
  type: fc.constantFrom(
    'add',
    'delete',
    'write',
    'count',
    'insert',
    'cut',
    'erase',
    'sync',
    'sync',
  ),
  key: fc.constantFrom('x', 'y'),
  value: fc.nat(2),
  order: fc.nat(),
});
type Operation = typeof operation extends fc.Arbitrary<infer T> ? T : never;
type Done = Operation & { readonly past: ReadonlySet<Done> };

const textOf = (replica: Replica) => JSON.stringify(replica.state());
const pair = () =>
  [
    createReplica({ id: 'a', nowMs: () => 9e12 }),
    createReplica({ id: 'b', nowMs: () => 1 }),
  ] as const;

function joined(deltas: readonly Delta[]): Replica {
  const replica = createReplica();
  for (const delta of deltas) replica.merge(JSON.parse(JSON.stringify(delta)));
  return replica;
}

function perform(replica: Replica, { type, key, value, order }: Operation): Delta {
  const map = replica.map(key);
  if (type === 'add' || type === 'delete') return map.set('set')[type](value);
  if (type === 'write') return map.register('register').set(value);
  if (type === 'count') return replica.counter('count').add(value * 2 - 1);
  if (type === 'erase') return replica.delete(key);
  const list = replica.list('list');
  const before = list.values;
  const at = order % (before.length + 1);
  const cuts = type === 'cut' && at < before.length;
  const delta = cuts ? list.delete(at) : list.insert(at, order);
  assert.deepEqual(list.values, cuts ? before.toSpliced(at, 1) : before.toSpliced(at, 0, order));
  return delta;
}

/** The specification: a write is visible unless a causally later operation undoes it. */
function assertModel(replica: Replica, known: readonly Done[]): void {
  const undoes = (later: Done, write: Done): boolean => {
    if (!later.past.has(write) || later.key !== write.key) return false;
    if (later.type === 'erase') return true;
    return write.type === 'write'
      ? later.type === 'write'
      : later.type === 'delete' && later.value === write.value;
  };
  const surviving = known.filter((write) => !known.some((later) => undoes(later, write)));
  for (const key of 'xy') {
    const valuesOf = (type: string) =>
      new Set(
        surviving.flatMap((each) => (each.type === type && each.key === key ? [each.value] : [])),
      );
    assert.deepEqual(new Set(replica.map(key).set('set').values), valuesOf('add'));
    assert.deepEqual(new Set(replica.map(key).register('register').values), valuesOf('write'));
  }
  const counted = known.reduce(
    (sum, { type, value }) => sum + (type === 'count' ? value * 2 - 1 : 0),
    0,
  );
  assert.equal(replica.counter('count').value, counted);
}

function play(operations: readonly Operation[]): void {
  const sites = [...'abc'].map((id) => ({
    replica: createReplica({ id, nowMs: () => 0 }),
    known: new Set<Done>(),
  }));
  const sent: { delta: Delta; order: number }[] = [];
  for (const each of operations) {
    const { replica, known } = sites[each.by] ?? assert.fail();
    const other = sites[each.value] ?? assert.fail();
    if (each.type === 'sync') {
      replica.merge(other.replica.state());
      for (const done of other.known) known.add(done);
    } else {
      sent.push({ delta: perform(replica, each), order: each.order });
      known.add({ ...each, past: new Set(known) });
    }
    assertModel(replica, [...known]);
  }
  const states = sites.map(({ replica }) => replica.state());
  const shuffled = sent.sort((a, b) => a.order - b.order).map(({ delta }) => delta);
  const grouped = [joined(states.slice(1)).state(), ...states.slice(0, 1)];
  const lossy = [...shuffled.filter((_, at) => at % 2 === 0), ...states];
  for (const deltas of [states.toReversed(), grouped, [...shuffled, ...shuffled], lossy]) {
    assert.equal(textOf(joined(deltas)), textOf(joined(states)));
  }
}

function playMany(): void {
  const histories = fc.array(operation, { minLength: 30, maxLength: 50 });
  fc.assert(fc.property(histories, play), { seed: 1, numRuns: 80, endOnFailure: true });
}

test(
  'replicas match the reference model and converge to identical bytes in any order of delta delivery',
  playMany,
);

test('the convergence check catches two planted bugs: forgotten removals, and a causal context that ignores gaps', () => {
  const isFound = () => assert.throws(playMany);
  planted(
    DotStore.prototype,
    'state',
    () =>
      function (this: DotStore) {
        const entries = this.under([]);
        return { entries, seen: entries.map(({ dot }) => [...dot, dot[1]] as const) };
      },
    isFound,
  );
  planted(
    CausalContext.prototype,
    'has',
    () =>
      function (this: CausalContext, [id, count]) {
        return count <= this.lastCountOf(id);
      },
    isFound,
  );
});

test('in a register, the write with the later clock wins only among concurrent writes', () => {
  const [ahead, behind] = pair();
  behind.register('r').set('b');
  behind.merge(ahead.register('r').set('a'));
  assert.deepEqual([behind.register('r').value, behind.register('r').values], ['a', ['a', 'b']]);
  ahead.merge(behind.register('r').set('later'));
  assert.equal(ahead.register('r').value, 'later');
});

test('repeated overwrites and removals leave no tombstones in the state', () => {
  const [a, b] = pair();
  for (let round = 0; round < 100; round += 1) {
    for (const delta of [a.set('s').add({ x: 1, y: 2 }), a.list('l').push(round)]) b.merge(delta);
    for (const delta of [b.set('s').add({ y: 2, x: 1 }), b.list('l').delete(0)]) a.merge(delta);
  }
  assert.deepEqual([a.keys, a.state().entries.length, a.state().seen.length], [['s'], 1, 2]);
});

test('a counter counts nothing twice while a delta is missing', () => {
  const counter = createReplica().counter('c');
  const [first, , third] = [counter.add(), counter.add(), counter.add()];
  assert.equal(joined([first, third]).counter('c').value, 3);
});

test('invalid values, malformed deltas and a reused replica id are refused, and leave the state unchanged', () => {
  const [a, b] = pair();
  const delta = b.counter('c').add();
  for (const wrong of [
    () => a.set('s').add(Number.NaN),
    () => a.counter('c').add(0.5),
    () => a.list('l').insert(1, 0),
  ]) {
    assert.throws(wrong, { code: 'ERR_DWCP_USAGE' });
  }
  for (const wrong of [
    null,
    {},
    { ...delta, seen: [] },
    { ...delta, entries: [{ ...delta.entries[0], value: 'x' }] },
  ]) {
    assert.throws(() => a.merge(wrong as Delta), { code: 'ERR_DWCP_PROTOCOL' });
  }
  assert.throws(() => a.merge(pair()[0].counter('c').add()), { code: 'ERR_DWCP_IDENTITY' });
  assert.deepEqual(a.state(), { entries: [], seen: [] });
});
