/** Turns the embedder's cluster into a scenario, so that replays, shrinking and the viewer apply. */
import { EmbedderServices } from '../../src/actors/embedder/services.ts';
import { migrationCheckers } from '../checkers/migration.ts';
import { nodeState } from '../viewer/node-state.ts';
import type { FaultKind, FaultPlan } from '../world/fault-plan.ts';
import type { AsyncScenario } from '../world/promises.ts';
import type { World } from '../world/world.ts';
import { ClusterRun, type RunOptions } from './cluster-run.ts';
import { checkScenario } from './options.ts';

const SECOND_US = 1_000_000;
const SET_UP_US = 2 * SECOND_US;
const CHAOS_MIN_US = 5 * SECOND_US;

/** After these faults, every VM still runs and every disk is intact. */
const FAULTS: readonly FaultKind[] = [
  ...(['crash', 'pause', 'clock', 'disk-stall'] as const),
  ...(['partition', 'clog', 'loss', 'slow', 'reset', 'damage'] as const),
];

export function clusterScenario(
  options: RunOptions & { readonly plan?: FaultPlan | undefined },
): AsyncScenario {
  checkScenario(options);
  // Throws for an invalid actor, as `startNode` does.
  new EmbedderServices({ id: 'host-0', actors: options.actors ?? [] });
  const runs = new WeakMap<World, ClusterRun>();
  const runOf = (world: World): ClusterRun => runs.get(world) as ClusterRun;
  const chaosUs = Math.max(CHAOS_MIN_US, ...(options.plan?.faults.map(endUs) ?? []));
  return {
    name: 'simulateCluster',
    hosts: options.hosts,
    faults: FAULTS,
    faultyHostsMax: options.hosts,
    timing: { setUpUs: SET_UP_US, chaosUs, ...options.timing },
    openEventLoop: (world, timing) => {
      const run = new ClusterRun(world, options, timing);
      runs.set(world, run);
      return run.loop;
    },
    boot: (host) => runOf(host.world).agents.boot(host),
    focus: (world) => runOf(world).leader()?.index ?? null,
    checkers: migrationCheckers(runOf),
    progressed: ({ world }) => runOf(world).settling.isOver(),
    unrecoverable: ({ world }) => runOf(world).settling.verdict(),
    stateOf: (host) => nodeState(runOf(host.world).agents.node(host)),
    finalState: ({ world }) => runOf(world).agents.log.intervals,
  };
}

/** A clock's drift lasts for up to a minute, which is not worth waiting for. */
function endUs({ kind, atUs, forUs }: FaultPlan['faults'][number]): number {
  return atUs + (kind === 'clock' ? SECOND_US : forUs);
}
