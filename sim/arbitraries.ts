/**
 * Topologies, fault plans and workloads as fast-check arbitraries. The simulator draws them for
 * every seed, and users can generate and shrink them in their own property tests.
 */
import fc from 'fast-check';
import { outages } from './outages.ts';
import { ShrinkingPlans } from './shrinking-plans.ts';
import type { Workload } from './world/clients.ts';
import {
  type Fault,
  type FaultKind,
  type FaultPlan,
  faultKinds,
  type NetworkPlan,
} from './world/fault-plan.ts';

/** How many hosts and clients a world has. */
export interface Topology {
  readonly hosts: number;
  readonly clients: number;
}

/** The bounds within which a fault plan is drawn. */
export interface PlanShape extends Topology {
  /** Faults start within this time. */
  readonly durationUs: number;
  /**
   * Default: `faultKinds`. A shape without clients is for `simulateCluster`, so its default has clean
   * stops in place of bit rot, and some of its plans have a long fault or lose a host.
   */
  readonly kinds?: readonly FaultKind[];
  /** Groups of fault kinds. Every plan contains at least one fault from each group. */
  readonly models?: readonly (readonly FaultKind[])[];
  /** Crashes, pauses and disk faults hit only a fixed set of at most this many hosts. */
  readonly faultyHostsMax?: number;
  readonly faultsMax?: number;
  /** The largest error of a clock's rate. Defaults to that of a bad quartz oscillator, 500 ppm. */
  readonly driftMaxPpm?: number;
  /** The longest duration of a fault. Defaults to 8 s. With it, no plan has a long fault. */
  readonly faultMaxUs?: number;
  /** The largest share of messages that a plan loses. Default 500. */
  readonly lossMaxPermyriad?: number;
}

/** Long runs get up to four faults a second. Short runs may still get 24, so that some overlap. */
const FAULTS_PER_SECOND_MAX = 4;
const FAULTS_MAX_AT_LEAST = 24;
const FAULT_MIN_US = 1_000;
const FAULT_MAX_US = 8_000_000;
const CLOCK_FAULT_MAX_US = 60_000_000;
const LOSS_MAX_PERMYRIAD = 500;
/**
 * Most faults last about a round trip or an election, so that they end in the middle of protocol
 * steps.
 */
const SHORT_FAULT_MAX_US = 400_000;
/**
 * The faults that may be aimed at a host in a critical moment. Data corruption is excluded: it
 * could hit one host after another until no quorum has intact data.
 */
const TARGETABLE_FAULT_KINDS: ReadonlySet<FaultKind> = new Set([
  ...(['crash', 'pause', 'suspend', 'partition', 'clog', 'loss', 'disk-stall'] as const),
]);
/** Bit rot is left out: it needs an operator, so such a run could not be required to settle. */
const CLUSTER_KINDS: readonly FaultKind[] = [
  ...faultKinds.filter((kind) => kind !== 'disk-bit-rot'),
  'stop',
];
const BURST_APART_US = 3_000;
/**
 * The spread of a cascade, whose faults hit while the system still recovers from the previous one.
 */
const CASCADE_APART_US = 1_500_000;
/**
 * Enables a quarter of the buggify sites and fires each a quarter of the time, as FoundationDB
 * does.
 */
const BUGGIFY_PERMYRIAD = 2_500;
/** The worst drift of a real quartz oscillator. */
const QUARTZ_DRIFT_PPM = 500;
const JUMP_MAX_US = 3_600_000_000;

function topology(
  bounds: { readonly hostsMax?: number; readonly clientsMax?: number } = {},
): fc.Arbitrary<Topology> {
  return record({
    hosts: fc.integer({ min: 1, max: bounds.hostsMax ?? 7 }),
    clients: fc.integer({ min: 1, max: bounds.clientsMax ?? 8 }),
  });
}

function workload(bounds: { readonly operationsMax?: number } = {}): fc.Arbitrary<Workload> {
  return record({
    clients: fc.integer({ min: 1, max: 8 }),
    operations: fc.integer({ min: 1, max: bounds.operationsMax ?? 1_000 }),
    thinkMinUs: fc.integer({ min: 0, max: 1_000 }),
    thinkMaxUs: fc.integer({ min: 1_000, max: 400_000 }),
    timeoutUs: fc.integer({ min: 200_000, max: 2_000_000 }),
  });
}

function networkPlan(lossMaxPermyriad: number): fc.Arbitrary<NetworkPlan> {
  const sometimes = (max: number): fc.Arbitrary<number> =>
    fc.oneof(fc.constant(0), fc.integer({ min: 1, max }));
  return record({
    latencyMinUs: fc.integer({ min: 100, max: 2_000 }),
    spreadUs: fc.integer({ min: 0, max: 20_000 }),
    lossPermyriad: sometimes(lossMaxPermyriad),
    duplicatePermyriad: sometimes(500),
    reorderPermyriad: sometimes(2_000),
    reorderMaxUs: fc.integer({ min: 1_000, max: 100_000 }),
  }).map(({ spreadUs, ...plan }) => ({ ...plan, latencyMaxUs: plan.latencyMinUs + spreadUs }));
}

function faultPlan(shape: PlanShape): fc.Arbitrary<FaultPlan> {
  if (shape.kinds !== undefined || shape.clients > 0) return plansOf(shape, false);
  return plansOf({ ...shape, kinds: CLUSTER_KINDS }, shape.faultMaxUs === undefined);
}

function plansOf(shape: PlanShape, hasOutages: boolean): fc.Arbitrary<FaultPlan> {
  const kinds = shape.kinds ?? faultKinds;
  const faultsMax = kinds.length === 0 ? 0 : (shape.faultsMax ?? faultsMaxOf(shape));
  const buggify = fc.constantFrom(0, BUGGIFY_PERMYRIAD).map((sitePermyriad) => ({
    sitePermyriad,
    firePermyriad: sitePermyriad,
    disabled: [],
  }));
  const faultsOn = (hosts: readonly number[]): fc.Arbitrary<readonly Fault[]> => {
    const short = fc
      // The kinds are drawn first, because runs with a single kind of fault find other bugs.
      .subarray([...kinds], { minLength: Math.min(1, kinds.length) })
      .chain((some) => fc.array(burst(some, shape, hosts), { maxLength: faultsMax, size: 'max' }));
    const all = hasOutages
      ? fc.tuple(outages(shape, hosts), short).map(([long, bursts]) => [long, ...bursts])
      : short;
    return all.map((bursts) => bursts.flat().slice(0, faultsMax));
  };
  const plans = faultyHosts(shape).chain((hosts) =>
    record({
      network: networkPlan(shape.lossMaxPermyriad ?? LOSS_MAX_PERMYRIAD),
      disk: record({
        latencyMinUs: fc.integer({ min: 50, max: 500 }),
        latencyMaxUs: fc.integer({ min: 500, max: 20_000 }),
      }),
      buggify,
      faults: ofEveryModel(faultsOn(hosts), shape, hosts).map((faults) =>
        [...faults].sort((a, b) => a.atUs - b.atUs),
      ),
    }),
  );
  const models = faultsMax === 0 ? [] : (shape.models ?? []);
  return new ShrinkingPlans(plans, { ...shape, models });
}

/** Adds one fault from each group in `shape.models`, so that every seed with faults exercises every group. */
function ofEveryModel(
  faults: fc.Arbitrary<readonly Fault[]>,
  shape: PlanShape,
  hosts: readonly number[],
): fc.Arbitrary<readonly Fault[]> {
  const { models = [] } = shape;
  if (models.length === 0 || shape.faultsMax === 0) return faults;
  // Excludes clients, because not all of them use the network.
  const amongHosts = { ...shape, clients: 0 };
  const others = fc.tuple(...models.map((kinds) => fault(kinds, amongHosts, hosts)));
  return fc.tuple(faults, others).map(([drawn, required]) => [...drawn, ...required]);
}

function faultsMaxOf({ durationUs }: PlanShape): number {
  return Math.max(FAULTS_MAX_AT_LEAST, Math.ceil((durationUs * FAULTS_PER_SECOND_MAX) / 1_000_000));
}

/**
 * Correlated faults, such as a power loss on all hosts. Independently drawn faults would rarely
 * overlap.
 */
function burst(
  kinds: readonly FaultKind[],
  shape: PlanShape,
  hosts: readonly number[],
): fc.Arbitrary<readonly Fault[]> {
  const one = fault(kinds, shape, hosts);
  const many = (maxLength: number, apartUs: number): fc.Arbitrary<readonly Fault[]> =>
    fc.array(one, { minLength: 2, maxLength, size: 'max' }).chain((faults) => {
      const [first] = faults as [Fault];
      const { length } = faults;
      const apart = fc.array(fc.integer({ min: 0, max: apartUs }), {
        minLength: length,
        maxLength: length,
      });
      return apart.map((offsets) =>
        faults.map((each, index) => {
          const atUs = Math.min(first.atUs + (offsets[index] ?? 0), shape.durationUs);
          return { ...each, atUs };
        }),
      );
    });
  // The same fault on every host at the same instant, as in a power failure.
  const everywhere = one.map((each) =>
    'host' in each ? hosts.map((host) => onHost(each, host)) : [each],
  );
  return fc.oneof(
    one.map((each) => [each]),
    many(4, BURST_APART_US),
    many(8, CASCADE_APART_US),
    everywhere,
  );
}

/**
 * Moves a fault to `host`. Every second clock drifts the opposite way, since clocks with equal
 * drift would still agree.
 */
function onHost(fault: Extract<Fault, { readonly host: number }>, host: number): Fault {
  if (fault.kind !== 'clock' || host % 2 === 0) return { ...fault, host };
  // Subtraction avoids -0, which a plan's file cannot hold.
  return { ...fault, host, driftPpm: 0 - fault.driftPpm };
}

/** Picks the hosts that faults may hit. Limiting them ensures that a quorum keeps its data. */
function faultyHosts({ hosts, faultyHostsMax }: PlanShape): fc.Arbitrary<readonly number[]> {
  const all = Array.from({ length: hosts }, (_, host) => host);
  const maxLength = Math.max(1, Math.min(hosts, faultyHostsMax ?? hosts));
  return fc.subarray(all, { minLength: 1, maxLength });
}

function fault(
  kinds: readonly FaultKind[],
  shape: PlanShape,
  hosts: readonly number[],
): fc.Arbitrary<Fault> {
  const nodes = shape.hosts + shape.clients;
  const span = {
    atUs: fc.integer({ min: 0, max: shape.durationUs }),
    forUs: fc.oneof(
      { weight: 3, arbitrary: fc.integer({ min: FAULT_MIN_US, max: SHORT_FAULT_MAX_US }) },
      {
        weight: 1,
        arbitrary: fc.integer({ min: FAULT_MIN_US, max: shape.faultMaxUs ?? FAULT_MAX_US }),
      },
    ),
  };
  const host = fc.constantFrom(...hosts);
  const node = fc.integer({ min: 0, max: nodes - 1 });
  return fc.constantFrom(...kinds).chain((kind): fc.Arbitrary<Fault> => {
    const drawn = unaimed(kind);
    if (!TARGETABLE_FAULT_KINDS.has(kind)) return drawn;
    return fc
      .boolean()
      .chain((aimed) => (aimed ? drawn.map((each) => ({ ...each, aimed })) : drawn));
  });

  function unaimed(kind: FaultKind): fc.Arbitrary<Fault> {
    switch (kind) {
      case 'partition': {
        const all = Array.from({ length: nodes }, (_, index) => index);
        const side = fc.subarray(all, { minLength: 1, maxLength: Math.max(1, nodes - 1) });
        return record({ kind: fc.constant(kind), ...span, side, oneWay: fc.boolean() });
      }
      case 'clog':
        return record({ kind: fc.constant(kind), ...span, from: node, to: node });
      case 'loss': {
        const permyriad = fc.integer({ min: 1_000, max: 9_000 });
        return record({ kind: fc.constant(kind), ...span, from: node, to: node, permyriad });
      }
      case 'reset': {
        const told = fc.constantFrom('both' as const, 'from' as const, 'to' as const);
        return record({ kind: fc.constant(kind), ...span, from: node, to: node, told });
      }
      case 'damage': {
        const permyriad = fc.integer({ min: 10, max: 2_000 });
        return record({ kind: fc.constant(kind), ...span, from: node, to: node, permyriad });
      }
      case 'slow': {
        const bytesPerSec = fc.integer({ min: 20_000, max: 5_000_000 });
        return record({ kind: fc.constant(kind), ...span, from: node, to: node, bytesPerSec });
      }
      case 'clock': {
        const driftPpm = drift(shape);
        const jumpUs = fc.integer({ min: -JUMP_MAX_US, max: JUMP_MAX_US });
        // Clock faults last much longer than other faults.
        const forUs = fc.integer({ min: FAULT_MAX_US, max: CLOCK_FAULT_MAX_US });
        return record({ kind: fc.constant(kind), ...span, forUs, host, driftPpm, jumpUs });
      }
      default:
        return record({ kind: fc.constant(kind), ...span, host });
    }
  }
}

/** Half of the draws lie at a declared bound, because the guarantee must hold there too. */
function drift({ driftMaxPpm: maxPpm }: PlanShape): fc.Arbitrary<number> {
  if (maxPpm === undefined) return fc.integer({ min: -QUARTZ_DRIFT_PPM, max: QUARTZ_DRIFT_PPM });
  return fc.oneof(fc.integer({ min: -maxPpm, max: maxPpm }), fc.constantFrom(-maxPpm, maxPpm));
}

/** Records get an ordinary prototype, so that they equal records read from a file. */
function record<T>(model: { [K in keyof T]: fc.Arbitrary<T[K]> }): fc.Arbitrary<T> {
  return fc.record<T>(model, { noNullPrototype: true });
}

/** Generators for fast-check: of cluster sizes, workloads and fault plans. */
export const arbitraries: {
  readonly topology: typeof topology;
  readonly workload: typeof workload;
  readonly faultPlan: typeof faultPlan;
} = { topology, workload, faultPlan };

/** Draws the fault plan for a seed. */
export function drawPlan(seed: number, shape: PlanShape): FaultPlan {
  return sample(faultPlan(shape), seed);
}

/** As `drawPlan`, with long faults and lost hosts in addition to the shape's `kinds`. */
export function drawPlanWithOutages(seed: number, shape: PlanShape): FaultPlan {
  return sample(plansOf(shape, true), seed);
}

function sample(plans: fc.Arbitrary<FaultPlan>, seed: number): FaultPlan {
  // fast-check takes 32-bit seeds.
  return fc.sample(plans, { seed: seed | 0, numRuns: 1 })[0] as FaultPlan;
}
