import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { CASES, type Workload } from '../../bench/headline/cases.ts';
import { cachedGuest } from '../../bench/headline/guests/cache.ts';
import type { Match } from '../../bench/headline/match.ts';
import { matchResult, worstOf } from '../../bench/headline/results.ts';
import { runInTurns, type SideRuns } from '../../bench/headline/rounds.ts';
import type { Run } from '../../bench/headline/stage.ts';
import { DwcpError } from '../../src/util/errors.ts';

const MIB = 2 ** 20;
const WORKLOAD: Workload = {
  memoryBytes: 2048 * MIB,
  dirtyBytesPerSec: 50 * MIB,
  keyValueBytes: 512 * MIB,
  lanBytes: 4096 * MIB,
  serverBytes: 1024 * MIB,
  channels: [2],
};

function fakeMigration(wallMs: number, downtimeMs = 100): Run {
  const threads = [
    { name: 'agent dwcp-io', cpuMs: 1000, isSingle: false },
    { name: 'agent main', cpuMs: 500, isSingle: true },
  ];
  const load = { cpuMs: 3000, threads, agentBytes: 0 };
  const times = { wallMs, firstPagesMs: 10, runningMs: null, downtimeMs, workLostMs: 50 };
  const bytes = { wireBytes: 1, memoryBytes: 2e9 };
  return { ...times, ...bytes, source: load, destinations: [load], receipts: [] };
}

function side(key: string, ...runs: Run[]): SideRuns {
  return { key, name: key, runs, withinMs: 4000, failures: 0 };
}

test("benchmark contenders run in turns, a competitor's fastest tuning is used, and a failed run is repeated", async () => {
  const order: string[] = [];
  const candidate = (name: string, wallMs: number) => ({
    name,
    migrate: async () => {
      if (order.push(name) === 1) throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'once');
      return fakeMigration(wallMs);
    },
  });
  const sides = [
    { key: 'ours', candidates: [candidate('o', 5)] },
    { key: 'peer', candidates: [candidate('a', 9), candidate('b', 3), candidate('c', 4)] },
  ];
  const runs = await runInTurns(sides, 3, () => {});
  assert.equal(order.join(''), 'ooabc' + 'bco' + 'ob');
  const summary = runs.map(({ name, runs: migrations, failures }) => [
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
  const candidate = (name: string, wallMs: number) => ({
    name,
    migrate: async (withinMs: number) => {
      limits[name]?.push(withinMs);
      return wallMs > withinMs ? null : fakeMigration(wallMs);
    },
  });
  const sides = [
    { key: 'shown', candidates: [candidate('default', 90_000)], cutOffBy: 'best' },
    { key: 'best', candidates: [candidate('fast', 30_000), candidate('slow', 40_000)] },
  ];
  const runs = await runInTurns(sides, 3, () => {});
  assert.deepEqual(limits, { slow: [32_000], default: [60_000] });
  assert.deepEqual(
    runs.map((each) => `${each.name} ${each.runs.length}`),
    ['fast 3', 'default 0'],
  );
});

test('a case reports the worse of its matches, the missed targets of both, and an unfinished default first', () => {
  const [redis, jvm] = CASES.heap();
  assert.ok(redis && jvm);
  const resultOf = (match: Match, ours: Run[], tunedMs: number) => {
    const tuned = side('best tuning', fakeMigration(tunedMs), fakeMigration(tunedMs));
    const sides = [side('dwcp', ...ours), tuned, side('default')];
    return matchResult('heap', match, [...sides, side('post-copy', fakeMigration(3000))], '10.0');
  };
  const result = worstOf([
    resultOf(redis, [fakeMigration(2000), fakeMigration(2000, 350)], 8000),
    resultOf(jvm, [fakeMigration(3000), fakeMigration(3000)], 2000),
  ]);
  assert.match(result.case, /^heap: a quiet JVM.*; 50 Mbit\/s/);
  assert.deepEqual(
    result.peers.map(({ name, ratio }) => [name, ratio.median]),
    [
      ['virsh migrate, default (QEMU 10.0), unfinished', 0.75],
      ['virsh migrate, best tuning (QEMU 10.0)', 1.5],
      ['virsh migrate, post-copy (QEMU 10.0)', 1],
    ],
  );
  const missed = result.targets.filter(({ met }) => !met).map(({ measured }) => measured);
  assert.deepEqual(missed, [1.5, 350], "the JVM's time, and one run's downtime with Redis");
});

test('every case has a peer for each of its targets, and shows its downtime, bytes and processor time', () => {
  for (const [name, matchesOf] of Object.entries(CASES)) {
    for (const match of matchesOf(WORKLOAD) as readonly Match[]) {
      const keys = ['dwcp', 'default', ...Object.keys(match.tunings)];
      const sides = keys.map((key) => side(key, fakeMigration(100)));
      const { case: title, targets, details = [] } = matchResult(name, match, sides, '10.0');
      assert.ok(title.startsWith(`${name}: `));
      assert.deepEqual(
        targets.slice(0, match.limits.length).map(({ target }) => target),
        match.limits.map(({ ratioMax }) => ratioMax),
      );
      const shown = (figure: string) =>
        details.find((each) => each.case === `${name}: ${figure}`)?.peers[1]?.median;
      const figures = ['downtime', 'bytes', 'processor time', 'busiest single thread'];
      assert.deepEqual(figures.map(shown), [100, 1, 6000, 0.25]);
    }
  }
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
