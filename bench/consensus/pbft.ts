/**
 * Measures the cost of Byzantine fault tolerance: the same commands go through PBFT and through our
 * Raft, and each member is a process with its log on a disk. Signature verification sets the floor,
 * because no request can be accepted before its signatures are checked.
 */
import { join } from 'node:path';
import { faultyReplicasMax } from '../../src/protocols/consensus/quorum.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, resultOf, sideResult, withDirectory } from '../harness.ts';
import { resolveSettings } from '../settings.ts';
import { measureCertificates } from './certificates.ts';
import { Group } from './group.ts';
import type { LoadFigures, LoadPlan } from './kv/load.ts';
import { signatureFloor } from './signature-floor.ts';
import { runLoads } from './testbed.ts';

const VALUE_BYTES = 1024;
/** A silent primary costs one time-out at any size, so one size is measured. */
const SILENT_PRIMARY_MEMBERS = 4;
const RUN_SECONDS = 0.4;
/** V8 compiles the hot paths meanwhile. */
const WARM_UP_SECONDS = 4;
const ONE_REQUEST = { seconds: 0, inflight: 1, valueBytes: VALUE_BYTES };

type Groups = Readonly<Record<'pbft' | 'raft', Group>>;

interface Cell {
  readonly members: number;
  readonly silent: number;
  readonly inflight: number;
}

interface Run extends LoadFigures {
  /** The processor time of all members together, per operation. */
  readonly processorUs: number;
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

function measureGroups(
  members: number,
  loads: readonly number[],
  withFaulty: boolean,
  options: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const groups = { pbft: new Group(), raft: new Group() };
  const stop = () => Promise.all([groups.pbft.stop(), groups.raft.stop()]);
  return withDirectory(stop, async (directory) => {
    const warmUp = { ...ONE_REQUEST, inflight: 10, seconds: options.quick ? 0 : WARM_UP_SECONDS };
    for (const engine of ['pbft', 'raft'] as const) {
      await groups[engine].start(engine, join(directory, engine), members);
      await loadBackup(groups[engine], warmUp);
    }
    const results: BenchResult[] = [];
    const measureLoads = async (silent: number): Promise<void> => {
      for (const inflight of loads) {
        results.push(...(await measureCell(groups, { members, silent, inflight }, options)));
      }
    };
    await measureLoads(0);
    if (!withFaulty) return results;
    if (members === SILENT_PRIMARY_MEMBERS) results.push(await measureSilentPrimary(groups.pbft));
    const silent = faultyReplicasMax(members);
    // The killed members stay silent, as faulty backups may.
    for (const group of Object.values(groups)) {
      for (const id of (await backupsOf(group)).slice(-silent)) await group.kill(id);
    }
    await measureLoads(silent);
    return results;
  });
}

/** The rate, then latency and processor time of the same runs. */
async function measureCell(
  groups: Groups,
  { members, silent, inflight }: Cell,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const name = `${members} members, ${silent} silent, ${inflight} in flight, 1 KiB`;
  const shape = { seconds: quick ? 0.05 : RUN_SECONDS, inflight, valueBytes: VALUE_BYTES };
  const contenders = Object.entries(groups).map(([engine, group]) => ({
    name: `dwcp ${engine}`,
    run: () => loadBackup(group, shape),
  }));
  const turns = { repetitions: quick ? 2 : 5, warmups: quick ? 0 : 1, onProgress };
  const runs = await runLoads(name, contenders, turns);
  const floor = signatureFloor(members, inflight);
  return [
    resultOf(name, 'operations/s', true, runs, ({ perSecond }) => perSecond, floor),
    resultOf(`${name}: median latency`, 'ms', false, runs, ({ p50Us }) => p50Us / 1000),
    resultOf(
      `${name}: processor time of an operation`,
      'us',
      false,
      runs,
      (run) => run.processorUs,
    ),
  ];
}

async function loadBackup(group: Group, shape: Omit<LoadPlan, 'first'>): Promise<Run> {
  const [backup = ''] = await backupsOf(group);
  const usedUs = async (): Promise<number> => {
    const each = await Promise.all(group.ids.map((id) => group.member(id).call('processorUs')));
    return each.reduce((sum, us) => sum + us);
  };
  const beforeUs = await usedUs();
  const figures = await group.loadIn(backup, shape);
  return { ...figures, processorUs: ((await usedUs()) - beforeUs) / figures.operations };
}

async function backupsOf(group: Group): Promise<readonly string[]> {
  const leader = await group.leader();
  return group.ids.filter((id) => id !== leader);
}

/** From a request to its answer, when the primary has just been stopped. It goes on afterwards. */
async function measureSilentPrimary(group: Group): Promise<BenchResult> {
  const samples: number[] = [];
  while (samples.length < 3) {
    const primary = group.member(await group.leader());
    const [backup = ''] = await backupsOf(group);
    primary.signal('SIGSTOP');
    const { p50Us } = await group.load(ONE_REQUEST, (plan) =>
      group
        .member(backup)
        .call('load', plan)
        .finally(() => primary.signal('SIGCONT')),
    );
    samples.push(p50Us / 1000);
  }
  const name = `${SILENT_PRIMARY_MEMBERS} members: an answer despite a silent primary`;
  return sideResult(name, 'ms', false, samples);
}
