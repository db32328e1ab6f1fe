/** The placement of VMs, and plans of moves. An operator may ask any agent of the group. */

export interface Placement {
  /** Nothing moves: the plan is kept for ten minutes, in which it may be run. */
  propose(goal: PlanGoal): Promise<Plan>;
  /** Each host's verdict and cost for `vm`, the best host first. */
  explain(vm: string): Promise<readonly HostVerdict[]>;
  /** Puts rules for `vm` into the group's log; null takes them back. Rejects as `Vms.define` does. */
  setRules(vm: string, rules: VmRules | null): Promise<void>;
  rules(): ReadonlyMap<string, VmRules>;
  /** The bandwidth forecasts of the links that are up. */
  forecasts(): readonly PeerForecast[];
  /** Resolves when the plan has begun. `plans` shows the progress. */
  run(planId: string, operator: string): Promise<Plan>;
  /** No further move begins; those that run go on to their end. */
  stop(planId: string): Promise<Plan>;
  /** This agent's plans, the latest last. */
  plans(): readonly Plan[];
  /** The moves of the whole group, by hand and by plans, the oldest first; `silent` hosts did not tell theirs. */
  moves(): Promise<GroupMoves>;
  /** Records the operator behind a migration from this host, for {@link Placement.moves}. */
  attribute(migrationId: string, operator: string): void;
}

/** The resources of a host that plans may use. A limit of 0 is no limit. */
export interface HostLimits {
  /** The memory of all guests together. Memory that the host does not have is never planned with. */
  readonly memoryBytes: number;
  /** The virtual CPUs of all guests together. */
  readonly cpus: number;
  /** The capacity of all the host's links together. Plans leave a tenth to other traffic. */
  readonly uplinkBytesPerSec: number;
  /** Plans keep room on other hosts for the VMs of this host, in case this host fails. */
  readonly reserve: boolean;
}

export const NO_LIMITS: HostLimits = {
  memoryBytes: 0,
  cpus: 0,
  uplinkBytesPerSec: 0,
  reserve: false,
};

export interface GroupMoves {
  readonly moves: readonly GroupMove[];
  readonly silent: readonly string[];
}

export interface GroupMove
  extends Pick<PlannedMove, 'vm' | 'from' | 'to' | 'memoryBytes' | 'state'> {
  /** Null while the move waits in a plan. */
  readonly migrationId: string | null;
  /** Null for a move that was started by hand. */
  readonly planId: string | null;
  /** The name in the certificate that asked; null where the source was not told. */
  readonly operator: string | null;
  /** The time since the source was asked; 0 while the move waits in a plan. */
  readonly ageMs: number;
}

export interface PeerForecast {
  readonly peer: string;
  /** The number of samples. A sample is the mean of five seconds in which the link was full. */
  readonly samples: number;
  /** Null before the first sample. */
  readonly forecast: LinkForecast | null;
}

/** The mean of the next 30 seconds, in bytes per second. */
export interface LinkForecast {
  readonly bytesPerSec: number;
  /** The predictor with the greater weight. */
  readonly by: 'ewma' | 'ar1';
  /** Null: too little is known. */
  readonly within80: Interval | null;
  readonly within90: Interval | null;
}

export interface Interval {
  readonly low: number;
  readonly high: number;
}

export interface Plan {
  readonly id: string;
  readonly goal: PlanGoal;
  readonly state: 'proposed' | 'running' | 'stopping' | 'ended';
  /** The name in the certificate that ran the plan; null until the plan is run. */
  readonly operator: string | null;
  /** The moves in starting order. Moves over different links run at the same time. */
  readonly moves: readonly PlannedMove[];
  /** The VMs that the plan leaves in place, with the reasons. */
  readonly stays: readonly StayingVm[];
  /**
   * A solver proved of the proposal that no more VMs can leave while other hosts keep theirs, or that no rebalancing costs
   * less. Absent: nothing was proven.
   */
  readonly isOptimal?: boolean | undefined;
}

export interface PlanGoal {
  /**
   * `evacuate` empties the host `subject`. `place` takes the VM `subject` to its best host. `rebalance` evens out the
   * hosts' load, and has no subject.
   */
  readonly type: 'evacuate' | 'place' | 'rebalance';
  readonly subject: string;
  /** The deadline, counted from the proposal; see {@link MoveEstimate.lateMs}. */
  readonly withinMs?: number | undefined;
  /** The rate to assume for links that were never measured. */
  readonly assumedBytesPerSec?: number | undefined;
  /** The plan may use up the room that is kept for a host's failure. */
  readonly usesReserve?: boolean | undefined;
}

export const MOVE_STATES = ['waiting', 'moving', 'moved', 'failed', 'stopped'] as const;

export interface PlannedMove {
  readonly vm: string;
  readonly from: string;
  readonly to: string;
  readonly memoryBytes: number;
  readonly state: (typeof MOVE_STATES)[number];
  /** Why the move failed, waits again or has another destination, with what to do about it. */
  readonly problem: PlacementProblem | null;
  /** Made with the proposal; absent once the move has another destination. */
  readonly estimate?: MoveEstimate | undefined;
  /** Tries that failed because a host or the majority was away; absent: none. */
  readonly retries?: number | undefined;
}

/** Where the rate of a link comes from: its forecast, earlier moves, a configured limit, the goal, or nowhere. */
export const RATE_BASES = ['forecast', 'moves', 'limit', 'assumed', 'none'] as const;

/**
 * Times count from the start of the plan. Null is unknown: the link has no rate, rounds do not catch up with the guest, or
 * the move waits behind such a move.
 */
export interface MoveEstimate {
  readonly basis: (typeof RATE_BASES)[number];
  readonly startMs: number | null;
  readonly endMs: number | null;
  /** The end time with every link at the low end of its rate. */
  readonly latestEndMs: number | null;
  /** The time by which `latestEndMs` misses the deadline; 0 without a deadline. */
  readonly lateMs: number | null;
}

export interface PlacementProblem {
  readonly code: string;
  readonly message: string;
  readonly hint: string | null;
}

export interface StayingVm {
  readonly vm: string;
  /** All refusals by each candidate host. */
  readonly refusals: readonly HostRefusal[];
  /** The names of the fewest rules that together forbid every host. */
  readonly conflict: readonly string[];
}

/** Why a VM cannot run on a host. */
export interface HostRefusal {
  readonly host: string;
  readonly rule: PlacementRule;
  /** The rule as the operator said it, such as `apart web@rack=1`; absent where `rule` is the whole name. */
  readonly name?: string | undefined;
  readonly reason: string;
}

export interface HostVerdict {
  readonly host: string;
  readonly isThere: boolean;
  /** Empty when the VM may run on the host. */
  readonly refusals: readonly HostRefusal[];
  /** The share of the host's memory in use once `vm` is there. */
  readonly loadShare: number;
  /** The cost in MiB of memory above the hosts' safety levels, moving included; less is better. */
  readonly cost: number;
}

/** An operator's rules for a VM's hosts, and for its moves by plans. */
export interface VmRules {
  /** Labels that the VM's host needs, each with its allowed values, such as `region` with `de` and `fr`. */
  readonly requires: Readonly<Record<string, readonly string[]>>;
  /** Hosts that must be near, each with the longest round trip in milliseconds. */
  readonly near: Readonly<Record<string, number>>;
  readonly ties: readonly VmTie[];
  /** Plans never move the VM. */
  readonly isPinned: boolean;
  /** The downtime limit for moves by plans; null: the agent's default. */
  readonly maxDowntimeMs: number | null;
  /** Plans move urgent VMs first, and give them more of a shared uplink. */
  readonly priority: keyof typeof PRIORITY_WEIGHTS;
}

export const PRIORITY_WEIGHTS = { urgent: 4, normal: 2, background: 1 } as const;

/** A rule over all VMs that name the same type, group and zone. */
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
  'state', // the VM is in no state to be moved
  'answer', // the host says nothing of itself
  'leaving', // a plan empties the host
  'quarantine', // the host is convicted, or under too much suspicion
  'machine', // the host lacks the machine type, the accelerator or CPU features
  'room', // the host's memory is promised to others
  'cpu', // the host has as many virtual CPUs as it may
  'reserve', // the room for a host's failure would be used up
  'pinned', // this rule and those below are said by operators
  'label',
  'near',
  'apart',
  'together',
  'spread',
] as const;

export type PlacementRule = (typeof PLACEMENT_RULES)[number];
