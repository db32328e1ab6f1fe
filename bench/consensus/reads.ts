/**
 * Reads under the three guarantees, in a cluster of three whose keys hold 1 KiB each: inside the leader's
 * process, and by a client over gRPC beside etcd, whose linearizable and serializable Range they match.
 * A read that finds nothing fails the run.
 */
import type { ReadGuarantee } from '../../src/protocols/raft/types.ts';
import type { BenchResult } from '../document.ts';
import type { EtcdGroup } from '../peers/etcd.ts';
import type { LoadFigures } from './kv/load.ts';
import { allKeys } from './kv/load.ts';
import type { LoadClient } from './kv/load-client.ts';
import type { ClientPlan } from './kv/load-end.ts';
import type { RaftGroup } from './raft-group.ts';
import { type LoadContender, resultOfFigure, runInterleaved, type Scale } from './runs.ts';

const VALUE_BYTES = 1024;
/** Far more than the clocks of two machines ever differ in their rate. */
const MAX_DRIFT_PPM = 1000;
const GUARANTEES: readonly ReadGuarantee[] = [
  { kind: 'linearizable' },
  { kind: 'lease', maxDriftPpm: MAX_DRIFT_PPM },
  { kind: 'stale' },
];

interface Testbed {
  readonly group: RaftGroup;
  readonly etcd: EtcdGroup;
  readonly client: LoadClient;
}

export async function measureReads(
  testbed: Testbed,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  await fill(testbed);
  const results: BenchResult[] = [];
  for (const inflight of scale.inflight) {
    results.push(...(await measureEmbedded(testbed, inflight, scale)));
    results.push(...(await measureClients(testbed, inflight, scale)));
  }
  return results;
}

/** Every key, on both sides. */
async function fill({ group, etcd, client }: Testbed): Promise<void> {
  const keys = allKeys().length;
  for (let put = 0; put < keys; ) {
    const leader = await group.leader();
    put += (await group.load(leader, group.plan(keys, 0, VALUE_BYTES))).operations;
  }
  const plan = { inflight: keys, seconds: 0, first: 0, valueBytes: VALUE_BYTES } as const;
  await client.run({ ...plan, address: await etcd.leaderAddress(), operation: 'put' });
}

async function measureEmbedded(
  { group }: Testbed,
  inflight: number,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  const what = `embedded in-flight=${inflight}`;
  const contenders = GUARANTEES.map(
    (guarantee): LoadContender => ({
      name: guarantee.kind,
      run: async () => {
        const plan = { ...group.plan(inflight, scale.seconds, VALUE_BYTES), first: 0 };
        return group.reads(await group.leader(), plan, guarantee);
      },
    }),
  );
  const figures = await runInterleaved(what, contenders, scale);
  return GUARANTEES.flatMap(({ kind }, index) =>
    both(`${kind} ${what}`, figures[index] ?? [], null),
  );
}

async function measureClients(
  { group, etcd, client }: Testbed,
  inflight: number,
  scale: Scale,
): Promise<readonly BenchResult[]> {
  const results: BenchResult[] = [];
  const plan = { inflight, seconds: scale.seconds, first: 0, valueBytes: VALUE_BYTES };
  for (const [kind, operation] of [
    ['linearizable', 'linearizableRange'],
    ['stale', 'serializableRange'],
  ] as const) {
    const what = `${kind} gRPC client in-flight=${inflight}`;
    const run = (address: string): Promise<LoadFigures> =>
      client.run({ ...plan, address, operation } satisfies ClientPlan);
    const ours = { name: 'dwcp', run: async () => run(group.addressOf(await group.leader())) };
    const peer = { name: etcd.name, run: async () => run(await etcd.leaderAddress()) };
    const [mine = [], theirs = []] = await runInterleaved(what, [ours, peer], scale);
    results.push(...both(what, mine, { name: peer.name, figures: theirs }));
  }
  return results;
}

function both(
  name: string,
  ours: readonly LoadFigures[],
  peer: { readonly name: string; readonly figures: readonly LoadFigures[] } | null,
): readonly BenchResult[] {
  const p50 = { case: `${name}: read p50`, unit: 'us', higherIsBetter: false };
  const rate = { case: `${name}: reads`, unit: 'reads/s', higherIsBetter: true };
  return [
    resultOfFigure({ ...p50, take: ({ p50Us }) => p50Us }, ours, peer),
    resultOfFigure({ ...rate, take: ({ perSecond }) => perSecond }, ours, peer),
  ];
}
