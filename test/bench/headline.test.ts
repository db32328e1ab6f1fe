import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { CASE_NAMES, CASES, keyOf, type Match, type Workload } from '../../bench/headline/cases.ts';
import { cachedGuest } from '../../bench/headline/guest-cache.ts';
import { caseResult } from '../../bench/headline/results.ts';
import { runInTurns, type SideRuns } from '../../bench/headline/rounds.ts';
import type { VmMigration } from '../../bench/migration/qemu-run.ts';
import { DwcpError } from '../../src/util/errors.ts';

const MIB = 2 ** 20;
const WORKLOAD: Workload = {
  memoryBytes: 4096 * MIB,
  dirtyBytesPerSec: 200 * MIB,
  keyValueBytes: 1024 * MIB,
  mode: 'auto',
  channels: [2],
};

function fakeMigration(runningMs: number, downtimeMs = 100, agentBytes = 0): VmMigration {
  const cpuMs = { sourceAgent: 1, destinationAgent: 1, sourceQemu: 1, destinationQemu: 1 };
  const times = { runningMs, wholeMs: runningMs, downtimeMs };
  const timeline = { beforeFirstPageMs: 10, copyMs: runningMs - 30, pauseMs: 20, afterwardsMs: 0 };
  const load = { cpuMs: 3000, busiestThread: { name: 'agent main', cpuMs: 1000 } };
  const bytes = { wireBytes: 1, memoryBytes: 2e9, indexedBytes: 0, referencedBytes: 0, agentBytes };
  const loads = { source: load, destination: load };
  return { ...times, ...bytes, timeline, loads, cpuMs, throttle: null };
}

test("benchmark contenders run in turns, a competitor's fastest tuning is used, and a failed run is repeated", async () => {
  const order: string[] = [];
  const candidate = (name: string, runningMs: number) => ({
    name,
    migrate: async () => {
      if (order.push(name) === 1) throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'once');
      return fakeMigration(runningMs);
    },
  });
  const sides = [
    { key: 'ours', candidates: [candidate('o', 5)] },
    { key: 'peer', candidates: [candidate('a', 9), candidate('b', 3), candidate('c', 4)] },
  ];
  const runs = await runInTurns(sides, 3, () => {});
  assert.equal(order.join(''), 'ooabc' + 'bco' + 'ob');
  const summary = runs.map(({ name, moves: migrations, failures }) => [
    name,
    migrations.length,
    failures,
  ]);
  assert.deepEqual(summary, [
    ['o', 3, 1],
    ['b', 3, 0],
  ]);
});

test('a losing tuning is cut off, and so is a peer that is only shown, at twice the time of the best', async () => {
  const limits: Record<string, number[]> = { slow: [], default: [] };
  const candidate = (name: string, runningMs: number) => ({
    name,
    migrate: async (withinMs: number) => {
      limits[name]?.push(withinMs);
      return runningMs > withinMs ? null : fakeMigration(runningMs);
    },
  });
  const sides = [
    { key: 'shown', candidates: [candidate('default', 90_000)], cutOffBy: 'best' },
    { key: 'best', candidates: [candidate('fast', 30_000), candidate('slow', 40_000)] },
  ];
  const runs = await runInTurns(sides, 3, () => {});
  assert.deepEqual(limits, { slow: [32_000], default: [60_000] });
  assert.deepEqual(
    runs.map(({ name, moves }) => `${name} ${moves.length}`),
    ['fast 3', 'default 0'],
  );
});

test('the heap case reports the worse of its guests, the missed targets of both, and unfinished peers', () => {
  const matches = CASES.heap(WORKLOAD);
  const moves = [
    ...[[fakeMigration(2000, 350, 130 * MIB)], [fakeMigration(8000)], [], [fakeMigration(9000)]],
    ...[[fakeMigration(3000)], [fakeMigration(2000)], [], [fakeMigration(3000)]],
  ];
  const sides = matches
    .flatMap(({ ours, peers }) => [ours, ...peers])
    .map((side, at): SideRuns => {
      const runs = { moves: moves[at] ?? [], withinMs: 4000, failures: 0 };
      return { key: keyOf(side), name: side.name, ...runs };
    });
  const small = sides
    .slice(0, 1)
    .map((side) => ({ ...side, moves: [fakeMigration(1, 1, 100 * MIB)] }));
  const result = caseResult({ name: 'heap', matches }, { sides, small }, 3072 * MIB);
  assert.match(result.case, /^heap: a quiet JVM/);
  assert.deepEqual(
    result.peers.map(({ name, ratio }) => [name, ratio.median]),
    [
      ['QEMU, tuned', 1.5],
      ['QEMU post-copy, until all memory has arrived', 1],
      ['QEMU, one stream, unfinished', 0.75],
    ],
  );
  const missed = result.targets.filter(({ met }) => !met).map(({ measured }) => measured);
  assert.deepEqual(missed, [1.5, 350, 10], "the JVM's time; downtime and memory with Redis");
});

test('each benchmark case is judged against its first competitor, and reports its CPU cost per GB', () => {
  const summary = CASE_NAMES.map((name) => {
    const matches: readonly Match[] = CASES[name](WORKLOAD);
    const sides = matches
      .flatMap(({ ours, peers }) => [ours, ...peers])
      .map((side) => ({
        key: keyOf(side),
        name: side.name,
        moves: [fakeMigration(100)],
        failures: 0,
      }));
    const result = caseResult({ name, matches }, { sides, small: [] }, 0);
    const costs = result.details?.filter(({ unit }) => unit === 's/GB');
    assert.deepEqual(
      costs?.map(({ ours }) => ours.median),
      [1.5, 0.5, 1.5, 0.5],
    );
    return [result.case.split(':')[0], result.peers[0]?.name, result.targets[0]?.target];
  });
  assert.deepEqual(summary, [
    ['server', 'QEMU, one stream', 0.2],
    ['server-no-disk', 'QEMU multifd-zstd', 1],
    ['real-guest', 'QEMU multifd-zstd', 1],
    ['private-ram', 'QEMU, one stream with TLS', 0.35],
    ['encrypted', 'QEMU multifd with TLS', 0.33],
    ['busy-cache', 'QEMU, tuned', 0.5],
    ['busy-database', 'QEMU, tuned', 0.7],
    ['small-updates', 'QEMU, tuned', 0.5],
    ['random-writes', 'QEMU, tuned', 0.5],
    ['whole-vm', 'QEMU, tuned', 0.4],
    ['whole-vm-on-base', 'QEMU, tuned', 0.33],
    ['heap', 'QEMU, tuned', 0.8],
  ]);
});

test('a benchmark VM is cached until its inputs change, and a failed build leaves no files', async (t) => {
  const cache = mkdtempSync(join(tmpdir(), 'dwcp-cache-'));
  t.after(() => rmSync(cache, { recursive: true }));
  process.env['XDG_CACHE_HOME'] = cache;
  let made = 0;
  const make = async (): Promise<void> => {
    made += 1;
    if (made === 1) throw new Error('no boot');
  };
  await assert.rejects(cachedGuest('vm', 'old', make), /no boot/);
  const old = await cachedGuest('vm', 'old', make);
  assert.deepEqual([await cachedGuest('vm', 'old', make), made], [old, 2]);
  const renewed = await cachedGuest('vm', 'new', make);
  assert.deepEqual([existsSync(old), existsSync(renewed), made], [false, true, 3]);
  assert.deepEqual(readdirSync(join(cache, 'dwcp/saved-guests')), ['vm']);
});
