/** The log and the window against reference models that are plain arrays. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Entry } from '../../../src/protocols/raft/data.ts';
import { RaftLog } from '../../../src/protocols/raft/log.ts';
import { InflightWindow } from '../../../src/protocols/raft/replication/inflights.ts';
import { fc } from '../../util/fast-check.ts';

const someTerms = fc.array(fc.integer({ min: 1, max: 5 }), { maxLength: 12 });

function entriesOf(terms: readonly number[], from: number): readonly Entry[] {
  return [...terms]
    .sort((a, b) => a - b)
    .map((term, at) => ({ kind: 'noop', index: from + at, term }));
}

test('appending, truncating and compacting a log match an array model', () => {
  const someStep = fc.record({
    op: fc.constantFrom('append', 'append', 'truncate', 'compact', 'stable'),
    at: fc.nat(15),
  });
  fc.assert(
    fc.property(someTerms, fc.array(someStep, { maxLength: 30 }), (terms, steps) => {
      const log = new RaftLog({ index: 0, term: 0 }, entriesOf(terms, 1));
      let model = [{ index: 0, term: 0 }, ...entriesOf(terms, 1)];
      let stable = terms.length;
      for (const { op, at } of steps) {
        const last = model.at(-1) ?? { index: 0, term: 0 };
        const first = model[0]?.index ?? 0;
        if (op === 'append') {
          const entry: Entry = { kind: 'noop', index: last.index + 1, term: last.term + (at % 2) };
          log.append([entry]);
          model.push(entry);
        }
        if (op === 'truncate' && at > first && at <= last.index) {
          log.truncate(at);
          model = model.filter(({ index }) => index < at);
          stable = Math.min(stable, at - 1);
        }
        if (op === 'compact' && at >= first && at <= stable) {
          log.compact(at);
          model = model.filter(({ index }) => index >= at);
        }
        if (op === 'stable') {
          stable = last.index;
          log.stableIndex = stable;
        }
      }
      const last = model.at(-1);
      assert.equal(log.lastIndex, last?.index);
      assert.equal(log.lastTerm, last?.term);
      assert.equal(log.firstIndex, (model[0]?.index ?? 0) + 1);
      assert.equal(log.stableIndex, stable);
      for (let index = 0; index < 30; index += 1) {
        const expected = model.find((each) => each.index === index)?.term ?? null;
        assert.equal(log.termAt(index), expected);
      }
    }),
    { numRuns: 200 },
  );
});

test('the estimated match point of two logs is never below the actual one', () => {
  fc.assert(
    fc.property(someTerms, someTerms, someTerms, (shared, ours, theirs) => {
      const common = entriesOf(shared, 1);
      const above = (terms: readonly number[], add: number): readonly Entry[] =>
        entriesOf(
          terms.map((term) => term * 2 + add + 10),
          common.length + 1,
        );
      const leader = new RaftLog({ index: 0, term: 0 }, [...common, ...above(ours, 0)]);
      const follower = new RaftLog({ index: 0, term: 0 }, [...common, ...above(theirs, 1)]);
      let next = leader.lastIndex + 1;
      let messages = 0;
      // The leader probes and the follower rejects, until the follower has the entry that precedes
      // the new ones.
      for (;;) {
        const previous = next - 1;
        const term = leader.termAt(previous) ?? -1;
        messages += 1;
        if (follower.matches(previous, term)) break;
        const hint = follower.lastPossibleMatch(previous, term);
        next = leader.lastPossibleMatch(hint.index, hint.term).index + 1;
        assert.ok(next - 1 < previous, 'every refusal moves it');
      }
      assert.equal(next - 1, Math.min(common.length, leader.lastIndex));
      assert.ok(messages <= 2 + new Set([...ours, ...theirs]).size, `${messages} messages`);
    }),
    { numRuns: 300 },
  );
});

test('a log slice respects its byte limit, but has at least one entry if any exists', () => {
  fc.assert(
    fc.property(
      fc.array(fc.nat(50), { minLength: 1, maxLength: 10 }),
      fc.nat(200),
      (sizes, bytesMax) => {
        const entries = sizes.map<Entry>((size, at) => ({
          kind: 'command',
          index: at + 1,
          term: 1,
          data: new Uint8Array(size),
        }));
        const log = new RaftLog({ index: 0, term: 0 }, entries);
        const slice = log.slice(1, log.lastIndex, bytesMax);
        const bytes = (count: number): number =>
          sizes.slice(0, count).reduce((sum, size) => sum + size + 24, 0);
        assert.deepEqual(slice, entries.slice(0, slice.length));
        assert.ok(slice.length === 1 || bytes(slice.length) <= bytesMax);
        assert.ok(slice.length === sizes.length || bytes(slice.length + 1) > bytesMax);
      },
    ),
  );
});

test('the in-flight window counts unacknowledged messages and bytes', () => {
  const someStep = fc.record({ free: fc.boolean(), bytes: fc.nat(40), at: fc.nat(20) });
  fc.assert(
    fc.property(fc.array(someStep, { maxLength: 40 }), (steps) => {
      const window = new InflightWindow(4, 100);
      let model: { index: number; bytes: number }[] = [];
      let last = 0;
      for (const { free, bytes, at } of steps) {
        if (free) {
          window.freeThrough(at);
          model = model.filter(({ index }) => index > at);
        } else if (!window.isFull) {
          last += 1;
          window.add(last, bytes);
          model.push({ index: last, bytes });
        }
        const sum = model.reduce((total, flight) => total + flight.bytes, 0);
        assert.equal(window.messages, model.length);
        assert.equal(window.bytes, sum);
        assert.equal(window.isFull, model.length >= 4 || sum >= 100);
      }
    }),
  );
});
