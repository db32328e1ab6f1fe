import assert from 'node:assert/strict';
import { test } from 'node:test';
import { loadScenario } from '../../../sim/tools.ts';
import { formatPreview } from '../../../sim/viewer/preview.ts';
import type { Timeline } from '../../../sim/viewer/timeline.ts';
import type { Run } from '../../../sim/world/scenario.ts';
import { timelineOf } from './runs.ts';

function lastValue({ initial, rows }: Timeline, lane: number, field: string): unknown {
  const changes = [...initial, ...rows.flatMap((row) => row.changes)];
  return changes.findLast((change) => change[0] === lane && change[1] === field)?.[2];
}

test("recording a timeline does not change a run's trace, and every message comes after its cause", async () => {
  const scenario = await loadScenario('register');
  let lost = 0;
  for (let seed = 1; seed <= 10; seed += 1) {
    const { rows, sameTrace, events } = timelineOf(scenario, seed);
    assert.ok(sameTrace);
    assert.equal(rows.filter(({ kind }) => kind !== 'lost').length, events);
    for (const [index, { kind, from, cause }] of rows.entries()) {
      if (kind === 'deliver') assert.ok(from !== null && cause !== null && cause < index);
    }
    lost += rows.filter(({ isLost }) => isLost).length;
  }
  assert.ok(lost > 0);
});

test("applying the recorded state changes yields the simulator's final state", async () => {
  const raft = await loadScenario('raft');
  let states: (object | null | undefined)[] = [];
  const finalState = ({ world }: Run): null => {
    states = world.hosts.map((host) => raft.stateOf?.(host));
    return null;
  };
  const timeline = timelineOf({ ...raft, finalState }, 1, 200);
  assert.ok(timeline.sameTrace);
  assert.equal(timeline.events - timeline.skippedEvents, 200);
  assert.ok(Number(lastValue(timeline, 0, 'commitIndex')) > 0);
  for (const [lane, state] of states.entries()) {
    for (const [field, value] of Object.entries(state ?? {})) {
      assert.equal(lastValue(timeline, lane, field), formatPreview(value), field);
    }
  }
});

test("the viewer's summary of a cyclic object, a memory page or a long list is short", () => {
  const cycle: Record<string, unknown> = { list: Array(10_000).fill(1) };
  cycle['self'] = cycle;
  assert.ok(formatPreview(cycle).length < 500);
  assert.equal(
    formatPreview(new Map([['page', new Uint8Array(4096)]])),
    '{page: <4096 bytes 0000000000000000>}',
  );
});
