import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { CASE_NAMES, caseOf, keyOf, type Workload } from '../../bench/headline/cases.ts';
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
  encryptions: ['on', 'off'],
  channels: [2],
};

function fakeMigration(runningMs: number, downtimeMs = 100, agentBytes = 0): VmMigration {
  const cpuMs = { sourceAgent: 1, destinationAgent: 1, sourceQemu: 1, destinationQemu: 1 };
  const times = { runningMs, wholeMs: runningMs, downtimeMs };
  const timeline = { beforeFirstPageMs: 10, copyMs: runningMs - 30, pauseMs: 20, afterwardsMs: 0 };
  const load = { cpuMs: 3000, busiestThread: { name: 'agent main', cpuMs: 1000 } };
  const bytes = { wireBytes: 1, memoryBytes: 2e9, indexedBytes: 0, referencedBytes: 0, agentBytes };
  const loads = { source: load, destination: load };
  return { ...times, ...bytes, timeline, loads, cpuMs };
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

test('the private RAM benchmark reports the worse of its encrypted and unencrypted runs, and the missed targets of both', () => {
  const of = caseOf('private-ram', WORKLOAD);
  const keys = of.matches.flatMap(({ ours, peers }) => [
    ours,
    ...peers.slice(0, 1).map(({ peer }) => peer),
  ]);
  const runsOf = (migrations: readonly VmMigration[]): SideRuns[] =>
    keys.flatMap((side, at) => [
      { key: keyOf(side), name: side.name, moves: migrations.slice(at, at + 1), failures: 0 },
    ]);
  const sides = runsOf([
    fakeMigration(2000, 150, 130 * MIB),
    fakeMigration(8000),
    fakeMigration(3000),
    fakeMigration(2000),
  ]);
  const small = runsOf([fakeMigration(1, 1, 100 * MIB)]);
  const result = caseResult(of, { sides, small }, 3072 * MIB);
  assert.match(result.case, /^private-ram: .*encryption off/);
  assert.deepEqual(
    [result.peers[0]?.name, result.peers[0]?.ratio.median],
    ['QEMU, one stream', 1.5],
  );
  const missed = result.targets.filter(({ met }) => !met).map(({ measured }) => measured);
  assert.deepEqual(missed, [1.5, 150, 10], 'time unencrypted; downtime and memory encrypted');
});

test('each benchmark case is judged against its first competitor, and reports its CPU cost per GB', () => {
  const summary = CASE_NAMES.map((name) => {
    const of = caseOf(name, { ...WORKLOAD, encryptions: ['on'] });
    const sides = of.matches
      .flatMap(({ ours, peers }) => [ours, ...peers.map(({ peer }) => peer)])
      .map((side) => ({
        key: keyOf(side),
        name: side.name,
        moves: [fakeMigration(100)],
        failures: 0,
      }));
    const result = caseResult(of, { sides, small: [] }, 0);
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
    ['unencrypted', 'QEMU multifd', 1.1],
    ['server-max-bandwidth', 'QEMU, one stream', 0.2],
    ['cutover', undefined, undefined],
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
