/**
 * Reads under the three guarantees, in a cluster of three whose keys hold 1 KiB each: inside the leader's
 * process, and by a client over gRPC beside etcd, whose linearizable and serializable Range they match.
 * A read that finds nothing fails the run.
 */
import type { ReadGuarantee } from '../../src/protocols/raft/types.ts';
import type { BenchResult } from '../document.ts';
import { type Runs, resultOf } from '../harness.ts';
import type { EtcdGroup } from '../peers/etcd.ts';
import type { Group } from './group.ts';
import { allKeys, type LoadFigures } from './kv/load.ts';
import { runLoads, type Scale, type Testbed } from './testbed.ts';

const VALUE_BYTES = 1024;
/** Far more than the clocks of two machines ever differ in their rate. */
const MAX_DRIFT_PPM = 1000;
const GUARANTEES: readonly ReadGuarantee[] = [
  { kind: 'linearizable' },
  { kind: 'lease', maxDriftPpm: MAX_DRIFT_PPM },
  { kind: 'stale' },
];

export async function measureReads(
  { group, etcd, client }: Testbed,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  if (etcd === null) return [];
  const everyKey = { inflight: allKeys().length, seconds: 0, valueBytes: VALUE_BYTES };
  await group.loadIn(await group.leader(), everyKey);
  await client.call('put', await etcd.leaderAddress(), { ...everyKey, first: 0 });

  const results: BenchResult[] = [];
  for (const inflight of scale.inflight) {
    const plan = { inflight, seconds: scale.seconds, first: 0, valueBytes: VALUE_BYTES };
    const embedded = GUARANTEES.map((guarantee) => ({
      name: guarantee.kind,
      run: async () => group.member(await group.leader()).call('reads', plan, guarantee),
    }));
    const inside = `embedded in-flight=${inflight}`;
    for (const runs of await runLoads(inside, embedded, scale)) {
      results.push(...latencyAndRate(`${runs.name} ${inside}`, [runs]));
    }
    for (const kind of ['linearizable', 'stale']) {
      const what = `${kind} gRPC client in-flight=${inflight}`;
      const overGrpc = (name: string, cluster: Group | EtcdGroup) => ({
        name,
        run: async () =>
          client.call('range', await cluster.leaderAddress(), plan, kind === 'stale'),
      });
      const contenders = [overGrpc('dwcp', group), overGrpc(etcd.name, etcd)];
      results.push(...latencyAndRate(what, await runLoads(what, contenders, scale)));
    }
  }
  return results;
}

function latencyAndRate(name: string, runs: readonly Runs<LoadFigures>[]): readonly BenchResult[] {
  return [
    resultOf(`${name}: read p50`, 'us', false, runs, ({ p50Us }) => p50Us),
    resultOf(`${name}: reads`, 'reads/s', true, runs, ({ perSecond }) => perSecond),
  ];
}
