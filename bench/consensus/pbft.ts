/**
 * What it costs to trust nobody: the same commands through PBFT and through our Raft, each member a process
 * with its log on a disk. Signatures set the floor: no request can be believed faster than it is checked.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { faultyMax } from '../../src/protocols/pbft/quorum.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, measureCase, sideResult } from '../harness.ts';
import { cleanedUp } from '../interruption.ts';
import { chosen } from '../settings.ts';
import { atLeast, atMost, pairwise } from '../statistics.ts';
import { AgreementGroup, type Load, type Loaded } from './agreement-group.ts';
import type { Engine } from './agreement-member.ts';

const VALUE_BYTES = 1024;
const OPERATIONS_MIN = 3_000;
/** Of the latency, to Raft's in the run beside it. */
const LATENCY_RATIO_MAX = 4;

export const pbftBench: Bench = {
  name: 'pbft',
  describe: 'operations of groups that trust nobody, all honest and with silent members',
  takesSettings: true,
  run: async (options) => {
    const defaults = options.quick
      ? { members: '4', inflight: '10', faulty: 'no' }
      : { members: '4,7,10', inflight: '1,10,100', faulty: 'yes' };
    const { members, inflight, faulty } = chosen(defaults, options.settings);
    const results: BenchResult[] = [];
    for (const count of members.split(',').map(Number)) {
      const loads = inflight.split(',').map(Number);
      results.push(...(await measureGroups(count, loads, faulty === 'yes', options)));
    }
    return benchDocument('pbft', results);
  },
};

async function measureGroups(
  count: number,
  loads: readonly number[],
  withFaulty: boolean,
  options: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-bench-pbft-'));
  const groups: AgreementGroup[] = [];
  const results: BenchResult[] = [];
  const clean = (): void => {
    for (const group of groups) group.stop();
    rmSync(folder, { recursive: true, force: true, maxRetries: 10 });
  };
  await cleanedUp(clean, async () => {
    const start = async (engine: Engine): Promise<AgreementGroup> => {
      const group = await AgreementGroup.start(engine, join(folder, engine), count);
      groups.push(group);
      return group;
    };
    const pbft = await start('pbft');
    const raft = await start('raft');
    for (const silent of withFaulty ? [0, faultyMax(count)] : [0]) {
      for (const group of silent > 0 ? groups : []) group.kill(silent);
      for (const inflight of loads) {
        const name = `${count} members, ${silent} silent, ${inflight} in flight, 1 KiB`;
        results.push(...(await measureLoad(name, pbft, raft, inflight, options)));
      }
    }
  });
  return results;
}

async function measureLoad(
  name: string,
  pbft: AgreementGroup,
  raft: AgreementGroup,
  inflight: number,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const operations = quick ? 4 * inflight : Math.min(5_000, 200 * inflight);
  const load: Load = { operations, inflight, valueBytes: VALUE_BYTES };
  const runs = { pbft: [] as Loaded[], raft: [] as Loaded[] };
  const runOf = (group: AgreementGroup, seen: Loaded[]) => async (): Promise<number> => {
    const loaded = await group.load(load);
    seen.push(loaded);
    return loaded.operationsPerSec;
  };
  const warmups = quick ? 0 : 1;
  const rate = await measureCase({
    case: name,
    unit: 'operations/s',
    higherIsBetter: true,
    floor: null,
    onProgress,
    repetitions: quick ? 2 : 5,
    warmups,
    ours: { name: 'dwcp pbft', run: runOf(pbft, runs.pbft) },
    peers: [{ name: 'dwcp raft', run: runOf(raft, runs.raft) }],
    targets: (ours) =>
      inflight >= 100 ? [atLeast('operations in batches', OPERATIONS_MIN, ours.median)] : [],
  });
  const msOf = (seen: readonly Loaded[]): readonly number[] =>
    seen.slice(warmups).map(({ medianMs }) => medianMs);
  const [ours, theirs] = [msOf(runs.pbft), msOf(runs.raft)];
  const peer = pairwise('dwcp raft', ours, theirs);
  const latency = sideResult(`${name}: median latency`, 'ms', false, ours, [peer]);
  const target = atMost('latency to Raft', LATENCY_RATIO_MAX, peer.ratio.median);
  return [rate, { ...latency, targets: [target] }];
}
