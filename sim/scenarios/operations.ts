/**
 * The `operations` scenario: operators run every command against complete agents, while hosts fail,
 * hang, lose their records, join and leave.
 */
import { checkers } from '../checkers/checkers.ts';
import { frozenTooEarly } from '../checkers/qemu/devices-left.ts';
import { drawFeatures, type Feature } from '../operations/features.ts';
import { PROBES } from '../operations/probes.ts';
import { OperationsRun } from '../operations/run.ts';
import { nodeState } from '../viewer/node-state.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { Checker } from '../world/violation.ts';
import type { World } from '../world/world.ts';

const HOSTS = [3, 3, 4, 4, 4, 5, 5];
const FAULTS_MAX = [0, 4, 4, 12, 30];

export interface OperationsOptions {
  /** Default: drawn for each seed. */
  readonly features?: readonly Feature[] | ((world: World) => ReadonlySet<Feature>);
  /** Called at the start of each run, so that a test can plant a fault. */
  readonly onRun?: (run: OperationsRun) => void;
}

export function operationsScenario({
  features = drawFeatures,
  onRun,
}: OperationsOptions = {}): Scenario<null> {
  const runs = new WeakMap<World, OperationsRun>();
  const runOf = (world: World): OperationsRun => {
    const known = runs.get(world);
    if (known !== undefined) return known;
    const run = new OperationsRun(
      world,
      typeof features === 'function' ? features(world) : new Set(features),
    );
    runs.set(world, run);
    onRun?.(run);
    return run;
  };
  const rule = (name: string, check: (run: OperationsRun) => string | null): Checker<Run<null>> =>
    checkers.invariant(name, ({ world }) => check(runOf(world)));
  return {
    name: 'operations',
    depth: 'whole agents',
    describe: 'operators start, stop, claim, fence, evacuate and change the cluster under faults',
    hosts: 4,
    boot: (host) => runOf(host.world).site.machine(host).boot(),
    clients: {
      next: () => null,
      perform: ({ world }, _, done) => runOf(world).beginTask(null, done),
    },
    workload: { thinkMinUs: 100_000, thinkMaxUs: 1_500_000, timeoutUs: 15_000_000 },
    vary: (random) => ({
      hosts: HOSTS[random.below(HOSTS.length)] as number,
      workload: { clients: random.between(1, 3), operations: 150 },
      faultsMax: FAULTS_MAX[random.below(FAULTS_MAX.length)] as number,
    }),
    timing: { setUpUs: 4_000_000, chaosUs: 45_000_000, progressUs: 900_000_000 },
    faults: [
      ...(['partition', 'clog', 'loss', 'slow', 'reset', 'damage', 'clock'] as const),
      ...(['crash', 'pause', 'guest-kill', 'power-loss'] as const),
      ...(['disk-stall', 'disk-full', 'disk-fsync-error'] as const),
    ],
    faultyHostsMax: 3,
    focus: (world) => runOf(world).focus?.index ?? null,
    checkers: [
      // This must come first, because it records process starts and exits in the journal for the
      // other checkers.
      rule('copies', ({ site }) => site.copies.poll() ?? null),
      rule('one-runner', ({ checks }) => checks.oneRunner.check()?.message ?? null),
      rule('leases', ({ checks }) => checks.leaseClaims.check()),
      rule('saved-memory', ({ checks }) => checks.savedMemory.check()),
      rule('last-write', ({ checks }) => checks.lastWrite.check()),
      rule('held-copies', ({ checks }) => checks.heldCopies.check()),
      rule('devices-left', ({ site }) => frozenTooEarly(site.agents.log)),
      rule('ledger', ({ site }) => site.agents.ledger.finding),
      rule('landings', ({ site }) => site.agents.pageWrites.check()?.message ?? null),
      rule('nonces', ({ site }) => site.agents.nonces.check()?.message ?? null),
    ],
    progressed: ({ world, clients }) => {
      clients.dismiss();
      return runOf(world).hasRecovered();
    },
    unrecoverable: ({ world }) => runOf(world).excuse,
    stateOf: (host) => nodeState(runs.get(host.world)?.site.agents.node(host) ?? null),
    finalState: ({ world }) => runOf(world).site.agents.log.intervals,
    probes: PROBES,
    // Each seed has only some of the features, and the rarest probe needs several of them.
    probeSeedsMin: 200,
  };
}
