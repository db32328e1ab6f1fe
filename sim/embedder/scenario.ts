/** Turns the embedder's cluster into a scenario, so that replays, shrinking and the viewer apply. */
import { EmbedderServices } from '../../src/actors/embedder/services.ts';
import { drawPlanWithOutages } from '../arbitraries.ts';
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
  ...(['crash', 'stop', 'pause', 'clock', 'disk-stall'] as const),
  ...(['partition', 'clog', 'loss', 'slow', 'reset', 'damage'] as const),
];

export function clusterScenario<Fakes = void>(
  options: RunOptions<Fakes> & { readonly plan?: FaultPlan | undefined },
): AsyncScenario {
  checkScenario(options);
  // Throws for an invalid actor, as `startNode` does.
  const { actors = [] } = options;
  if (typeof actors !== 'function') new EmbedderServices({ id: 'host-0', actors });
  const runs = new WeakMap<World, ClusterRun<Fakes>>();
  const runOf = (world: World): ClusterRun<Fakes> => runs.get(world) as ClusterRun<Fakes>;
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
    boot: (host) => runOf(host.world).machines.boot(host),
    focus: (world) => runOf(world).leader()?.index ?? null,
    checkers: migrationCheckers(runOf),
    drawPlan: drawPlanWithOutages,
    settle: (world, extraUs) => runOf(world).settling.settle(extraUs),
    coverage: (world) => {
      const { errors, warnings } = runOf(world).coverage;
      return { errors, warnings };
    },
    stateOf: (host) => nodeState(runOf(host.world).agents.node(host)),
    finalState: ({ world }) => runOf(world).agents.log.intervals,
  };
}

/** A clock's drift lasts for up to a minute, which is not worth waiting for. A long fault goes on anyway. */
function endUs({ kind, atUs, forUs, long }: FaultPlan['faults'][number]): number {
  return atUs + (kind === 'clock' || long === true ? SECOND_US : forUs);
}
