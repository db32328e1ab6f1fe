/**
 * The faults of a run, as data: drawn by `arbitraries`, kept in a replay file, made smaller by the
 * shrinker. Nodes are numbers: hosts first, then clients. Times count from the start of the chaos phase.
 */
export interface FaultPlan {
  readonly network: NetworkPlan;
  readonly disk: DiskPlan;
  readonly buggify: {
    /** How many of 10,000 buggify sites are enabled in this run. */
    readonly sitePermyriad: number;
    readonly firePermyriad: number;
    readonly disabled: readonly string[];
  };
  readonly faults: readonly Fault[];
}

/** How every link behaves during chaos, apart from faults. */
export interface NetworkPlan {
  readonly latencyMinUs: number;
  readonly latencyMaxUs: number;
  readonly lossPermyriad: number;
  readonly duplicatePermyriad: number;
  /** Share of messages that may overtake earlier ones of their link, and by how much. */
  readonly reorderPermyriad: number;
  readonly reorderMaxUs: number;
}

/** How long disk operations take during chaos. */
export interface DiskPlan {
  readonly latencyMinUs: number;
  readonly latencyMaxUs: number;
}

/** When a fault begins, and how long it lasts. */
export interface FaultSpan {
  readonly atUs: number;
  readonly forUs: number;
  /** An aimed fault hits the scenario's `focus`, such as a leader, in place of the named host. */
  readonly aimed?: boolean;
  /**
   * A long fault goes on after the others have been ended. The run waits for its end, and then
   * allows as much time again for the recovery, because retries back off.
   */
  readonly long?: boolean;
}

/** One fault. It begins `atUs` after the start of the chaos phase, and lasts `forUs`. */
export type Fault = FaultSpan &
  (
    | { readonly kind: 'crash'; readonly host: number }
    /** The agent shuts down cleanly, as for an upgrade. Outside `simulateCluster` it is a crash. */
    | { readonly kind: 'stop'; readonly host: number }
    /**
     * The host never answers again, while its VMs keep running. Outside `simulateCluster` it is a
     * crash that no peer is told of, and ends after `forUs`.
     */
    | { readonly kind: 'host-loss'; readonly host: number }
    | { readonly kind: 'pause'; readonly host: number }
    /**
     * Pauses the next host that writes to a collection of documents or makes a call about a VM, before
     * that leaves it. The collection or call is drawn from those used so far. Soon after another host
     * has done the same, the pause ends and the fault draws again. It needs `simulateCluster`.
     */
    | { readonly kind: 'pause-at-write' }
    /** A pause of the whole machine: the clock counts on, and messages to the host are lost. */
    | { readonly kind: 'suspend'; readonly host: number }
    /**
     * Messages from `side` do not reach the other nodes. Unless it is one-way, the reverse holds
     * too.
     */
    | { readonly kind: 'partition'; readonly side: readonly number[]; readonly oneWay: boolean }
    /** Messages wait and then arrive all at once. */
    | { readonly kind: 'clog'; readonly from: number; readonly to: number }
    | {
        readonly kind: 'loss';
        readonly from: number;
        readonly to: number;
        readonly permyriad: number;
      }
    | {
        readonly kind: 'clock';
        readonly host: number;
        readonly driftPpm: number;
        /** The jump of the wall clock. The monotonic clock never jumps. */
        readonly jumpUs: number;
      }
    /** Breaks the connections of two hosts; sometimes only one host notices. */
    | {
        readonly kind: 'reset';
        readonly from: number;
        readonly to: number;
        readonly told: 'both' | 'from' | 'to';
      }
    /** TCP segments arrive with a flipped bit that the TCP checksum missed. */
    | {
        readonly kind: 'damage';
        readonly from: number;
        readonly to: number;
        readonly permyriad: number;
      }
    | {
        readonly kind: 'slow';
        readonly from: number;
        readonly to: number;
        readonly bytesPerSec: number;
      }
    /** Kills a process other than the agent. The scenario chooses which. */
    | { readonly kind: 'guest-kill'; readonly host: number }
    /** The whole machine dies with its agent and VMs, and no peer is notified. */
    | { readonly kind: 'power-loss'; readonly host: number }
    | { readonly kind: 'disk-stall'; readonly host: number }
    | { readonly kind: 'disk-full'; readonly host: number }
    | { readonly kind: 'disk-fsync-error'; readonly host: number }
    /** Flips one bit of one durable sector. The damage is permanent, so `forUs` is ignored. */
    | { readonly kind: 'disk-bit-rot'; readonly host: number }
    /** The next write goes to a wrong place and reports success. The damage is permanent. */
    | { readonly kind: 'disk-misdirect'; readonly host: number }
  );

/** The name of a kind of fault, such as `crash`. */
export type FaultKind = Fault['kind'];

/** The kinds that every scenario supports, and the default for a plan with clients. */
export const faultKinds: readonly FaultKind[] = [
  ...(['crash', 'pause', 'partition', 'clog', 'loss', 'clock'] as const),
  ...(['disk-stall', 'disk-full', 'disk-fsync-error', 'disk-bit-rot'] as const),
];

/** Every fault kind that a plan may name. */
export const knownFaultKinds: readonly FaultKind[] = [
  ...faultKinds,
  ...(['reset', 'damage', 'slow', 'guest-kill', 'power-loss', 'disk-misdirect'] as const),
  ...(['suspend', 'stop', 'host-loss', 'pause-at-write'] as const),
];

/** A network without faults: for set-up, after healing, and as the shrinker's goal. */
export const calmNetwork: NetworkPlan = {
  latencyMinUs: 500,
  latencyMaxUs: 1_000,
  lossPermyriad: 0,
  duplicatePermyriad: 0,
  reorderPermyriad: 0,
  reorderMaxUs: 0,
};

export const calmDisk: DiskPlan = { latencyMinUs: 200, latencyMaxUs: 400 };

/** A plan without faults. Add your own with `{ ...calmPlan, faults }`. */
export const calmPlan: FaultPlan = {
  network: calmNetwork,
  disk: calmDisk,
  buggify: { sitePermyriad: 0, firePermyriad: 0, disabled: [] },
  faults: [],
};

/** Counts the differences between a plan and a calm run. The shrinker reduces this count. */
export function faultCount(plan: FaultPlan): number {
  const { lossPermyriad, duplicatePermyriad, reorderPermyriad } = plan.network;
  const network = [lossPermyriad, duplicatePermyriad, reorderPermyriad].filter((each) => each > 0);
  return plan.faults.length + network.length + (plan.buggify.sitePermyriad > 0 ? 1 : 0);
}
