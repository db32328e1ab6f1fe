import type { PlanShape } from '../arbitraries.ts';
import type { ClientRules, Clients, Workload } from './clients.ts';
import type { LabelledStream } from './decisions.ts';
import type { FaultKind } from './fault-plan.ts';
import type { SimHost } from './host.ts';
import type { Checker } from './violation.ts';
import type { World } from './world.ts';

/** The code to run, its clients and its invariants. Everything else has a default. */
export interface Scenario<I = unknown, O = unknown> {
  readonly name: string;
  readonly describe?: string;
  /** The shipped code that takes part, from the kernel of the simulator alone to whole agents. */
  readonly depth?: string;
  /** How many machines, `host-0` and on. */
  readonly hosts: number;
  /** Starts the software of one machine: at the beginning, and again after every restart. */
  readonly boot: (host: SimHost) => void;
  readonly clients?: ClientRules<I>;
  readonly workload?: Partial<Workload>;
  /** The settings that vary by seed, beside the faults. The options of a run outrank the variation. */
  readonly vary?: (random: LabelledStream) => Variation;
  /** The faults that a drawn plan may hold. Default: all but rotting bits and failing disks. */
  readonly faults?: readonly FaultKind[];
  /** Groups of fault kinds, such as a network's. Every drawn plan holds a fault of each group. */
  readonly models?: readonly (readonly FaultKind[])[];
  /** At most this many machines are down, cut off or damaged at once. Default: a minority. */
  readonly faultyHostsMax?: number;
  /** How wrong clocks may run. Default: as wrong as a quartz. */
  readonly driftMaxPpm?: number;
  /** How many faults a drawn plan holds, how long they last, and how much a network loses. */
  readonly faultBounds?: Pick<PlanShape, 'faultsMax' | 'faultMaxUs' | 'lossMaxPermyriad'>;
  /** Index of the host that matters most now, for faults that are aimed; null: nobody. */
  readonly focus?: (world: World) => number | null;
  readonly checkers?: readonly Checker<Run<I, O>>[];
  /** The test for progress after healing. Default: ten more operations answered, if there are clients. */
  readonly progressed?: (run: Run<I, O>) => boolean;
  /** Why this run cannot be expected to recover; then no progress is no violation. */
  readonly unrecoverable?: (run: Run<I, O>) => string | null;
  /** The run's last state, for the trace hash. */
  readonly finalState?: (run: Run<I, O>) => unknown;
  /**
   * Fields of a running host, which `dwcp sim view` shows before and after each event. Must change nothing and draw no
   * chance. Default: the states of the host's actors.
   */
  readonly stateOf?: (host: SimHost) => object | null | undefined;
  /** Labels of `sometimes` that a campaign must have hit. */
  readonly probes?: readonly string[];
  /** Fewer seeds than this may miss a probe. Default 50. */
  readonly probeSeedsMin?: number;
  readonly timing?: Partial<Timing>;
}

/** A size and a load in place of the scenario's own. */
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
