import assert from 'node:assert/strict';
import { test } from 'node:test';
import { caseOf, keyOf, type Workload } from '../../bench/headline/cases.ts';
import { caseResult } from '../../bench/headline/results.ts';
import { runInTurns, type SideRuns } from '../../bench/headline/rounds.ts';
import type { VmMove } from '../../bench/migration/qemu-run.ts';
import { DwcpError } from '../../src/util/errors.ts';

const MIB = 2 ** 20;
const WORKLOAD: Workload = {
  memoryBytes: 4096 * MIB,
  dirtyBytesPerSec: 200 * MIB,
  keyValueBytes: 1024 * MIB,
  mode: 'auto',
  encryptions: ['on', 'off'],
  channels: [2],
};

function moveOf(runningMs: number, downtimeMs = 100, agentBytes = 0): VmMove {
  const cpuMs = { sourceAgent: 1, destinationAgent: 1, sourceQemu: 1, destinationQemu: 1 };
  const times = { runningMs, wholeMs: runningMs, totalMs: runningMs, downtimeMs };
  return { ...times, wireBytes: 1, cpuMs, wholeCpuMs: cpuMs, agentBytes };
}

test("the sides take turns, a peer's fastest tuning counts, and a failure is repeated", async () => {
  const order: string[] = [];
  const candidate = (name: string, runningMs: number) => ({
    name,
    migrate: async () => {
      if (order.push(name) === 1) throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'once');
      return moveOf(runningMs);
    },
  });
  const sides = [
    { key: 'ours', candidates: [candidate('o', 5)] },
    { key: 'peer', candidates: [candidate('a', 9), candidate('b', 3), candidate('c', 4)] },
  ];
  const runs = await runInTurns(sides, 3, () => {});
  assert.equal(order.join(''), 'ooabc' + 'bco' + 'ob');
  const summary = runs.map(({ name, moves, failures }) => [name, moves.length, failures]);
  assert.deepEqual(summary, [
    ['o', 3, 1],
    ['b', 3, 0],
  ]);
});

test('private RAM reports its worse half, and the misses of both', () => {
  const of = caseOf('private-ram', WORKLOAD);
  const keys = of.matches.flatMap(({ ours, peers }) => [ours, ...peers.map(({ peer }) => peer)]);
  const runsOf = (moves: readonly VmMove[]): SideRuns[] =>
    keys.flatMap((side, at) => [
      { key: keyOf(side), name: side.name, moves: moves.slice(at, at + 1), failures: 0 },
    ]);
  const sides = runsOf([moveOf(4000, 150, 130 * MIB), moveOf(8000), moveOf(3000), moveOf(2000)]);
  const small = runsOf([moveOf(1, 1, 100 * MIB)]);
  const result = caseResult(of, { sides, small }, 3072 * MIB);
  assert.match(result.case, /^private-ram: .*encryption off/);
  assert.deepEqual(
    [result.peers[0]?.name, result.peers[0]?.ratio.median],
    ['QEMU, one stream', 1.5],
  );
  const missed = result.targets.filter(({ met }) => !met).map(({ measured }) => measured);
  assert.deepEqual(missed, [1.5, 150, 10], 'time unencrypted; downtime and memory encrypted');
});
