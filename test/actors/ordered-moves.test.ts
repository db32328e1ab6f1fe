import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeView } from '../../src/actors/node/view.ts';
import { MoveHistory } from '../../src/actors/placement/move-history.ts';
import { OrderedMoves } from '../../src/actors/placement/ordered-moves.ts';
import { systemRandom } from '../../src/system/random.ts';

test("where hosts do not trust each other, only a host's own plan moves its VMs", () => {
  for (const [engine, planner, begun] of [
    ['raft', 'b', 1],
    ['pbft', 'a', 1],
    ['pbft', 'b', 0],
  ]) {
    const ownership = { group: () => ({ consensus: { engine } }), get: () => null };
    const parts = { view: new NodeView(), history: new MoveHistory(), random: systemRandom() };
    const moves = new OrderedMoves({ self: 'a', ownership, ...parts } as never);
    const effects: unknown[] = [];
    const context = { completion: () => {}, effect: (run: unknown) => effects.push(run) };
    const report = moves.order({ vm: 'vm', to: 'b' } as never, `${planner}`, context as never);
    assert.deepEqual([report.type, effects.length], [begun ? 'moving' : 'failed', begun]);
  }
});
