/** VM placement and migration plans. An operator may ask any agent of the cluster. */

import type { FailoverSuspension } from './failover-suspension.ts';
import type { DiskPolicy } from './guest-description.ts';
import type { ShutdownOptions, ShutdownProgress } from './shutdown.ts';

/** Proposes and runs migration plans, on any host of the cluster. It is `node.placement`. */
export interface Placement {
  /**
   * Computes a plan without migrating anything, and checks each migration of a QEMU VM by a dry run.
   * The plan can be run within the next ten minutes.
   */
  propose(goal: PlanGoal): Promise<Plan>;
  /** Each host's verdict and cost for `vm`, the best host first. */
  explain(vm: string): Promise<readonly HostVerdict[]>;
  /**
   * Stores the placement rules of `vm` in the replicated log; null removes them. Rejects as
   * `Vms.define` does.
   */
  setRules(vm: string, rules: VmRules | null): Promise<void>;
  rules(): ReadonlyMap<string, VmRules>;
  /** The bandwidth forecasts of the links that are up. */
  forecasts(): readonly PeerForecast[];
  /** Resolves when the plan has begun. `plans` shows the progress. */
  run(planId: string, operator: string): Promise<Plan>;
  /**
   * Lets the held migrations of a plan switch over, one per link at a time, and then runs the rest
   * of it. Resolves when that has begun.
   */
  cutover(planId: string): Promise<Plan>;
  /** Starts no further migration of the plan. Running ones finish, and held ones are cancelled. */
  stop(planId: string): Promise<Plan>;
  /** This agent's plans, the latest last. */
  plans(): readonly Plan[];
  /**
   * All migrations in the cluster, manual and planned, oldest first. `silent` lists the hosts that
   * did not answer.
   */
  moves(): Promise<GroupMoves>;
  /** Records which operator started a migration from this host, for the cluster's history. Call it right after `migrate`. */
  attribute(migrationId: string, operator: string, via?: 'command' | 'webUi' | 'program'): void;
}

/** Closes hosts for maintenance. The calls reject as `Vms.define` does. */
export interface Maintenance {
  /**
   * Closes `host` in the replicated log: no start, failover or migration puts a VM there until
   * `reopen`. Its VMs stay; an `evacuate` plan moves them. `options` become the defaults of the
   * `restore` plan, and add to those of an earlier call while the host is closed.
   */
  drain(host: string, options?: DrainOptions): Promise<void>;
  /** Opens a drained host again. A `restore` plan brings its VMs back. */
  reopen(host: string): Promise<void>;
  /**
   * Announces that this host is going down, and begins to shut down or migrate its VMs. Resolves at
   * once: repeat the call until `isOver`. The host takes no VM until its node is started again.
   */
  prepareShutdown(options?: ShutdownOptions): Promise<ShutdownProgress>;
  /**
   * Stops failovers and fencing in the whole cluster until `resumeFailover`, and keeps the list of
   * protected VMs. Resolves once the hosts have ended their leases, or after half a lease: check
   * `armedHosts` before you take the quorum away.
   */
  suspendFailover(): Promise<void>;
  resumeFailover(): Promise<void>;
  /** Null unless failover is suspended, according to this host's copy of the log. */
  failoverSuspension(): FailoverSuspension | null;
}

/** The resources of a host that plans may use. A limit of 0 is no limit. */
export interface HostLimits {
  /**
   * The total memory of all VMs. Plans never use more memory than the host has, times its
   * `memoryOvercommit`, whatever this limit says.
   */
  readonly memoryBytes: number;
  /** The virtual CPUs of all guests together. */
  readonly cpus: number;
  /** The capacity of all the host's links together. Plans leave a tenth to other traffic. */
  readonly uplinkBytesPerSec: number;
  /** If true, plans keep enough room on other hosts to restart this host's VMs should it fail. */
  readonly reserve: boolean;
}

export const NO_HOST_LIMITS: HostLimits = {
  memoryBytes: 0,
  cpus: 0,
  uplinkBytesPerSec: 0,
  reserve: false,
};

/** The result of {@link Placement.moves}. */
export interface GroupMoves {
  readonly moves: readonly GroupMove[];
  readonly silent: readonly string[];
}

/** A migration anywhere in the cluster. */
export interface GroupMove
  extends Pick<PlannedMove, 'vm' | 'from' | 'to' | 'memoryBytes' | 'state'> {
  /** Null while the migration is queued in a plan. */
  readonly migrationId: string | null;
  /** Null for a migration that was started manually. */
  readonly planId: string | null;
  /**
   * The name in the certificate of the operator who started the migration; null if the source does
   * not know it.
   */
  readonly operator: string | null;
  /** The time since the migration was requested from its source; 0 while it is queued in a plan. */
  readonly ageMs: number;
}

/** The expected bandwidth of the link to one peer. */
export interface PeerForecast {
  readonly peer: string;
  /**
   * The number of samples. A sample is the mean bandwidth over five seconds in which the link was
   * saturated.
   */
  readonly samples: number;
  /** Null before the first sample. */
  readonly forecast: LinkForecast | null;
}

/** The predicted mean bandwidth of the next 30 seconds, in bytes per second. */
export interface LinkForecast {
  readonly bytesPerSec: number;
  /** The model that has the greater weight in this forecast: moving average or autoregression. */
  readonly by: 'ewma' | 'ar1';
  /** The 80% and 90% prediction intervals; null while there are too few samples. */
  readonly within80: Interval | null;
  readonly within90: Interval | null;
}

/** A range of bandwidths, in bytes per second. */
export interface Interval {
  readonly low: number;
  readonly high: number;
}

/** The migrations that reach a goal, and their progress. */
export interface Plan {
  readonly id: string;
  readonly goal: PlanGoal;
  readonly state: 'proposed' | 'running' | 'stopping' | 'ended';
  /** The name in the certificate of the operator who ran the plan; null until it is run. */
  readonly operator: string | null;
  /** The migrations in starting order. Migrations over different links run concurrently. */
  readonly moves: readonly PlannedMove[];
  /** The VMs that the plan leaves in place, with the reasons. */
  readonly stays: readonly StayingVm[];
  /**
   * True if a solver proved the proposal optimal: no more VMs can be evacuated without moving other
   * hosts' VMs, or no rebalancing costs less. Absent if nothing was proven.
   */
  readonly isOptimal?: boolean | undefined;
  /** True while the plan has made every copy that it can, and waits for its cutover. */
  readonly isHolding?: boolean | undefined;
  /** True once the cutover of a held plan has begun. */
  readonly isCutOver?: boolean | undefined;
}

/** What a plan should achieve. */
export interface PlanGoal {
  /**
   * `evacuate` migrates all VMs off the host `subject`. `place` migrates the VM `subject` to its
   * best host. `rebalance` evens out the hosts' load, and has no subject. `restore` migrates the
   * VMs that the host `subject` had when it was drained back to it.
   */
  readonly type: 'evacuate' | 'place' | 'rebalance' | 'restore';
  readonly subject: string;
  /**
   * The plan's deadline, in milliseconds from when it is proposed; see {@link MoveEstimate.lateMs}.
   */
  readonly withinMs?: number | undefined;
  /** The rate to assume for links that were never measured. */
  readonly assumedBytesPerSec?: number | undefined;
  /** The plan may use the reserved failover capacity. */
  readonly usesReserve?: boolean | undefined;
  /**
   * Holds the migrations until {@link Placement.cutover}. Those that cannot be held, or that need
   * another one to finish first, wait until then.
   */
  readonly hold?: boolean | undefined;
  /** Holds them until this time, in milliseconds since 1970 by the planning host's clock. */
  readonly cutoverAt?: number | undefined;
  /**
   * What happens to disks that are not declared shared, as in a single migration. For `evacuate`
   * and `restore` the default is the setting `drain.disks`.
   */
  readonly disks?: DiskPolicy | undefined;
  /** As in a single migration, for each VM whose rules have no downtime limit. */
  readonly maxDowntimeMs?: number | undefined;
  /** As in a single migration. */
  readonly maxDowntimeCeilingMs?: number | undefined;
  /** As in a single migration. */
  readonly throttlePercentMax?: number | undefined;
  /** Allows post-copy for each VM that can use it. A held migration never does. */
  readonly allowPostcopy?: boolean | undefined;
  /** An `evacuate` or `restore` plan also migrates the stopped VMs that have local disks. */
  readonly includesStopped?: boolean | undefined;
}

/** The options of a drain, which the cluster remembers for the host's `restore` plan. */
export type DrainOptions = Omit<PlanGoal, 'type' | 'subject' | 'withinMs' | 'hold' | 'cutoverAt'>;

export const PLANNED_MIGRATION_STATES = [
  'waiting',
  'moving',
  'moved',
  'failed',
  'stopped',
] as const;

/** One migration of a plan. */
export interface PlannedMove {
  readonly vm: string;
  readonly from: string;
  readonly to: string;
  /** 0 for a stopped VM. */
  readonly memoryBytes: number;
  readonly state: (typeof PLANNED_MIGRATION_STATES)[number];
  /**
   * Why the migration could not be checked, failed, was queued again or got another destination,
   * with what to do about it.
   */
  readonly problem: PlacementProblem | null;
  /** The estimate made when the plan was proposed; absent once the destination has changed. */
  readonly estimate?: MoveEstimate | undefined;
  /**
   * Attempts that failed because a host or the quorum was unreachable; absent if there were none.
   */
  readonly retries?: number | undefined;
  /** Present while the migration has made its copy and waits for its cutover. */
  readonly hold?: HeldMove | undefined;
  /** The warnings of the migration's dry run, and later of its result; absent if there are none. */
  readonly warnings?: readonly string[] | undefined;
}

/** A planned migration that waits for its cutover. */
export interface HeldMove {
  /** The downtime that a cutover would have now; null while that is unknown. */
  readonly downtimeMs: number | null;
}

/**
 * Where a link's bandwidth estimate comes from: its forecast, earlier migrations, a configured
 * limit, a rate that the operator told the plan to assume, or nowhere.
 */
export const RATE_ESTIMATE_SOURCES = ['forecast', 'moves', 'limit', 'assumed', 'none'] as const;

/**
 * Times count from the start of the plan. A time is null if it is unknown: the link's bandwidth is
 * unknown, the migration would not converge, or it is queued behind such a migration.
 */
export interface MoveEstimate {
  readonly basis: (typeof RATE_ESTIMATE_SOURCES)[number];
  readonly startMs: number | null;
  readonly endMs: number | null;
  /** The end time if every link runs at the low end of its estimated bandwidth. */
  readonly latestEndMs: number | null;
  /** The time by which `latestEndMs` misses the deadline; 0 without a deadline. */
  readonly lateMs: number | null;
}

/** The code, message and hint of an error, as plain data. */
export interface PlacementProblem {
  readonly code: string;
  readonly message: string;
  readonly hint: string | null;
}

/** A VM for which a plan found no host. */
export interface StayingVm {
  readonly vm: string;
  /** Every reason why each candidate host cannot take the VM. */
  readonly refusals: readonly HostRefusal[];
  /** The names of the smallest set of rules that together exclude every host. */
  readonly conflict: readonly string[];
}

/** Why a VM cannot run on a host. */
export interface HostRefusal {
  readonly host: string;
  readonly rule: PlacementRule;
  /**
   * The rule as the operator wrote it, such as `apart web@rack=1`; absent if `rule` already says
   * everything.
   */
  readonly name?: string | undefined;
  readonly reason: string;
  /** The error of the migration's dry run, if that is the reason. */
  readonly problem?: PlacementProblem | undefined;
}

/** Whether a VM may run on a host, and at what cost. */
export interface HostVerdict {
  readonly host: string;
  readonly isThere: boolean;
  /** Empty when the VM may run on the host. */
  readonly refusals: readonly HostRefusal[];
  /** The share of the host's memory in use once `vm` is there. */
  readonly loadShare: number;
  /**
   * The cost of placing the VM on this host, including the migration itself; lower is better. The
   * unit is one MiB of memory in use above a host's safe load level.
   */
  readonly cost: number;
}

/** An operator's rules for where a VM may run, and for how plans migrate it. */
export interface VmRules {
  /** Labels that the VM's host needs, each with its allowed values, such as `region` with `de` and `fr`. */
  readonly requires: Readonly<Record<string, readonly string[]>>;
  /**
   * Hosts that the VM must stay close to, each with the maximum round-trip time in milliseconds.
   */
  readonly near: Readonly<Record<string, number>>;
  readonly ties: readonly VmTie[];
  /** Plans never migrate the VM. */
  readonly isPinned: boolean;
  /** The downtime limit for planned migrations; null means the agent's default. */
  readonly maxDowntimeMs: number | null;
  /** Urgent VMs go first in plans, failovers and restarts, and get more of a shared uplink. */
  readonly priority: keyof typeof PRIORITY_WEIGHTS;
}

export const PRIORITY_WEIGHTS = { urgent: 4, normal: 2, background: 1 } as const;

/**
 * An affinity or anti-affinity rule, which covers all VMs that name the same type, affinity group
 * and zone.
 */
export interface VmTie {
  /** `apart`: at most `count` VMs per zone. `together`: all in one zone. `spread`: at least `count` zones. */
  readonly type: 'apart' | 'together' | 'spread';
  readonly group: string;
  /** `host`, or a label of hosts such as `rack` or `site`. */
  readonly zone: string;
  readonly count: number;
}

export const NO_RULES: VmRules = {
  requires: {},
  near: {},
  ties: [],
  isPinned: false,
  maxDowntimeMs: null,
  priority: 'normal',
};

export const PLACEMENT_RULES = [
  'state',
  'answer',
  'leaving',
  'quarantine',
  'machine',
  'room',
  'cpu',
  'reserve',
  'pinned',
  'label',
  'near',
  'apart',
  'together',
  'spread',
] as const;

/**
 * Why a host is ruled out:
 * - `state`: the VM cannot be migrated in its current state.
 * - `answer`: the host did not report its status.
 * - `leaving`: the host is drained or shutting down, or a plan is evacuating it.
 * - `quarantine`: the host has provably misbehaved, or its suspicion score is too high.
 * - `machine`: the host lacks the machine type, the accelerator or CPU features.
 * - `room`: the host has too little free memory.
 * - `cpu`: the host is at its limit of virtual CPUs.
 * - `reserve`: the failover capacity would be used up.
 * - `pinned`, `label`, `near`, `apart`, `together`, `spread`: one of the {@link VmRules}.
 */
export type PlacementRule = (typeof PLACEMENT_RULES)[number];
