import type { PlanShape } from '../arbitraries.ts';
import type { ClientRules, Clients, Workload } from './clients.ts';
import type { LabelledStream } from './decisions.ts';
import type { FaultKind } from './fault-plan.ts';
import type { Checker } from './violation.ts';
import type { SimHost, World } from './world.ts';

/** The code to run, its clients and its invariants. Everything else has a default. */
export interface Scenario<I = unknown, O = unknown> {
  readonly name: string;
  readonly describe?: string;
  /** Says how much of the product's code the scenario runs, from none to whole agents. */
  readonly depth?: string;
  /** How many machines, `host-0` and on. */
  readonly hosts: number;
  /** Starts the software of one machine: at the beginning, and again after every restart. */
  readonly boot: (host: SimHost) => void;
  readonly clients?: ClientRules<I>;
  readonly workload?: Partial<Workload>;
  /**
   * Draws the settings other than faults that vary by seed. A run's explicit options override them.
   */
  readonly vary?: (random: LabelledStream) => Variation;
  /**
   * The faults that a drawn plan may contain. Default: all but bit rot, full disks and fsync
   * errors.
   */
  readonly faults?: readonly FaultKind[];
  /** Groups of fault kinds, such as a network's. Every drawn plan holds a fault of each group. */
  readonly models?: readonly (readonly FaultKind[])[];
  /** At most this many machines are down, cut off or damaged at once. Default: a minority. */
  readonly faultyHostsMax?: number;
  /** The largest error of a clock's rate. Default: 500 ppm. */
  readonly driftMaxPpm?: number;
  /** How many faults a drawn plan holds, how long they last, and how much a network loses. */
  readonly faultBounds?: Pick<PlanShape, 'faultsMax' | 'faultMaxUs' | 'lossMaxPermyriad'>;
  /**
   * Returns the index of the host that aimed faults should hit now, such as the leader, or null.
   */
  readonly focus?: (world: World) => number | null;
  readonly checkers?: readonly Checker<Run<I, O>>[];
  /**
   * Decides whether the run made progress after healing. Default: five more operations were
   * answered, if there are clients.
   */
  readonly progressed?: (run: Run<I, O>) => boolean;
  /**
   * Returns why this run cannot be expected to recover, or null. With a reason, a lack of progress
   * is not a violation.
   */
  readonly unrecoverable?: (run: Run<I, O>) => string | null;
  /** The run's last state, for the trace hash. */
  readonly finalState?: (run: Run<I, O>) => unknown;
  /**
   * The fields of a running host that `dwcp sim view` shows before and after each event. Must not
   * change state or draw random numbers. Default: the states of the host's actors.
   */
  readonly stateOf?: (host: SimHost) => object | null | undefined;
  /** Labels of `sometimes` that a campaign must have hit. */
  readonly probes?: readonly string[];
  /** A campaign of fewer seeds may miss a probe without failing. Default 50. */
  readonly probeSeedsMin?: number;
  readonly timing?: Partial<Timing>;
}

/** Overrides of the scenario's size and load for one seed. */
export interface Variation {
  readonly hosts?: number;
  readonly workload?: Partial<Workload>;
  /** The most faults that the drawn plan may hold. */
  readonly faultsMax?: number;
}

/** How long each phase takes, in simulated time. */
export interface Timing {
  readonly setUpUs: number;
  readonly chaosUs: number;
  /** The time after healing within which the run must make progress. */
  readonly progressUs: number;
}

/** A run as its checkers see it. */
export interface Run<I = unknown, O = unknown> {
  readonly world: World;
  readonly clients: Clients<I, O>;
}
