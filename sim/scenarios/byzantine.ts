/**
 * The `byzantine` scenario: a key-value store on PBFT cores, some of them Byzantine, under the
 * usual host, network and disk faults.
 */

import { faultyReplicasMax } from '../../src/protocols/consensus/quorum.ts';
import { checkers } from '../checkers/checkers.ts';
import { type KvInput, models } from '../checkers/models.ts';
import { PbftCluster, type PbftClusterOptions } from '../pbft/cluster.ts';
import { LIES } from '../pbft/lies.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { World } from '../world/world.ts';

const DEFAULT_OPTIONS: PbftClusterOptions = {
  mutate: (pbft) => pbft,
  conspiracyPermyriad: 1_000,
  lies: Object.keys(LIES),
};

const SIZES = [4, 4, 4, 5, 6, 7];
const KEYS = 4;

export function byzantineScenario(change: Partial<PbftClusterOptions> = {}): Scenario<KvInput> {
  const clusters = new WeakMap<World, PbftCluster>();
  const clusterIn = (world: World): PbftCluster => {
    const cluster =
      clusters.get(world) ?? new PbftCluster(world, { ...DEFAULT_OPTIONS, ...change });
    clusters.set(world, cluster);
    return cluster;
  };
  const linearizability = checkers.linearizability<unknown, KvInput, unknown>(models.kv);
  const isLost = (world: World): boolean => {
    const { liars, members } = clusterIn(world);
    return liars.size > faultyReplicasMax(members);
  };
  return {
    name: 'byzantine',
    depth: 'core',
    describe: 'hosts that do not trust each other: twins, equivocation, silence, forged fields',
    hosts: 4,
    vary: (random) => ({ hosts: SIZES[random.below(SIZES.length)] ?? 4 }),
    boot: (host) => clusterIn(host.world).boot(host),
    clients: {
      next: (random, serial) => {
        const key = `k${random.below(KEYS)}`;
        return random.below(2) === 0 ? { op: 'get', key } : { op: 'put', key, value: serial };
      },
      to: (random, world) => {
        const { honest } = clusterIn(world);
        return `${honest[random.below(honest.length)]?.name}/kv`;
      },
    },
    workload: { clients: 3, operations: 300, thinkMaxUs: 400_000, timeoutUs: 3_000_000 },
    timing: { chaosUs: 30_000_000, progressUs: 60_000_000 },
    faults: [
      ...(['crash', 'pause', 'partition', 'clog', 'loss', 'clock'] as const),
      ...(['disk-stall', 'disk-fsync-error'] as const),
    ],
    checkers: [
      {
        ...linearizability,
        audit: (run) => (isLost(run.world) ? null : (linearizability.audit?.(run) ?? null)),
      },
    ],
    progressed: ({ world, clients }) => clusterIn(world).hasProgressed(clients.answered),
    stateOf: (host) => clusterIn(host.world).statusOf(host),
    unrecoverable: ({ world }) => (isLost(world) ? 'more hosts lie than may' : null),
    finalState: ({ world }: Run<KvInput>) => clusterIn(world).finalState(),
    probes: ['a view ended', 'a liar was convicted'],
  };
}
