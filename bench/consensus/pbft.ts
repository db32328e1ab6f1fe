/**
 * Measures the cost of Byzantine fault tolerance: the same commands go through PBFT and through our
 * Raft, and each member is a process with its log on a disk. Signature verification sets the floor,
 * because no request can be accepted before its signatures are checked.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { faultyReplicasMax } from '../../src/protocols/consensus/quorum.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, type Contender, measureCase, sideResult } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { pairwise } from '../statistics.ts';
import { AgreementGroup, type LoadResult } from './agreement-group.ts';
import type { Engine, Load } from './agreement-member.ts';
import { measureCertificates } from './certificates.ts';
import { signatureFloor } from './signature-floor.ts';

const VALUE_BYTES = 1024;
/** A silent primary costs one time-out at any size, so one size is measured. */
const SILENT_PRIMARY_MEMBERS = 4;
const RUN_MS = 400;
/** V8 compiles the hot paths meanwhile. */
const WARM_UP: Load = { forMs: 4_000, inflight: 10, valueBytes: VALUE_BYTES };

type Groups = Readonly<Record<Engine, AgreementGroup>>;

interface Cell {
  readonly members: number;
  readonly silent: number;
  readonly inflight: number;
}

export const pbftBench: Bench = {
  name: 'pbft',
  describe: 'quorum certificates, and operations of PBFT clusters with and without silent members',
  takesSettings: true,
  run: async (options) => {
    const defaults = options.quick
      ? { members: '4', inflight: '10', faulty: 'no' }
      : { members: '4,7,10', inflight: '1,10,100', faulty: 'yes' };
    const { members, inflight, faulty } = resolveSettings(defaults, options.settings);
    const results: BenchResult[] = [];
    for (const count of members.split(',').map(Number)) {
      results.push(...(await measureCertificates(count, options)));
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
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bench-pbft-'));
  const groups: AgreementGroup[] = [];
  const results: BenchResult[] = [];
  const clean = (): void => {
    for (const group of groups) group.stop();
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  };
  await withCleanUp(clean, async () => {
    const start = async (engine: Engine): Promise<AgreementGroup> => {
      const group = await AgreementGroup.start(engine, join(directory, engine), count);
      groups.push(group);
      return group;
    };
    const both = { pbft: await start('pbft'), raft: await start('raft') };
    for (const group of options.quick ? [] : groups) await group.load(WARM_UP);
    const measureLoads = async (silent: number): Promise<void> => {
      for (const inflight of loads) {
        results.push(...(await measureCell(both, { members: count, silent, inflight }, options)));
      }
    };
    await measureLoads(0);
    if (!withFaulty) return;
    if (count === SILENT_PRIMARY_MEMBERS) results.push(await measureSilentPrimary(both.pbft));
    const silent = faultyReplicasMax(count);
    for (const group of groups) await group.killBackups(silent);
    await measureLoads(silent);
  });
  return results;
}

/** The rate, then latency and processor time of the same runs. */
async function measureCell(
  groups: Groups,
  cell: Cell,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const { members, silent, inflight } = cell;
  const name = `${members} members, ${silent} silent, ${inflight} in flight, 1 KiB`;
  const runs: Record<Engine, LoadResult[]> = { pbft: [], raft: [] };
  const contender = (engine: Engine): Contender => ({
    name: `dwcp ${engine}`,
    run: async () => {
      const loaded = await groups[engine].load({
        forMs: quick ? 50 : RUN_MS,
        inflight,
        valueBytes: VALUE_BYTES,
      });
      runs[engine].push(loaded);
      return loaded.operationsPerSec;
    },
  });
  const warmups = quick ? 0 : 1;
  const rate = await measureCase({
    case: name,
    unit: 'operations/s',
    higherIsBetter: true,
    floor: signatureFloor(members, inflight),
    onProgress,
    repetitions: quick ? 2 : 5,
    warmups,
    ours: contender('pbft'),
    peers: [contender('raft')],
  });
  const beside = (what: string, unit: string, figure: keyof LoadResult): BenchResult => {
    const of = (engine: Engine): number[] => runs[engine].slice(warmups).map((run) => run[figure]);
    return sideResult(`${name}: ${what}`, unit, false, of('pbft'), [
      pairwise('dwcp raft', of('pbft'), of('raft')),
    ]);
  };
  return [
    rate,
    beside('median latency', 'ms', 'medianMs'),
    beside('processor time of an operation', 'us', 'processorUs'),
  ];
}

async function measureSilentPrimary(group: AgreementGroup): Promise<BenchResult> {
  const samples: number[] = [];
  while (samples.length < 3) samples.push(await group.outlastLeader());
  return sideResult(
    `${SILENT_PRIMARY_MEMBERS} members: an answer despite a silent primary`,
    'ms',
    false,
    samples,
  );
}
