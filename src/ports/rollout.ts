/** Feature flags, and roll-outs that turn a flag on host by host. */

/**
 * A move takes its source's flags when it begins. All flags are on by default.
 * `encoding-v3` off: pages travel by profile `v1`. `direct-memory` off: a QEMU guest's RAM travels in QEMU's stream.
 * `prediction` off: plans and checks count on earlier moves instead of forecasts. `pbft` off: the host begins no change to PBFT.
 */
export const FLAGS = ['encoding-v3', 'direct-memory', 'prediction', 'pbft'] as const;
export type Flag = (typeof FLAGS)[number];

/** One host's own rule for a flag. The first field that applies decides; a roll-out ranks just before `percent`. */
export interface FlagRule {
  /** False turns the flag off, whatever else is said. */
  readonly enabled?: boolean | undefined;
  /** Node ids. */
  readonly deny?: readonly string[] | undefined;
  readonly allow?: readonly string[] | undefined;
  /** Share of hosts, 0 to 100, by a stable hash of flag and node id. */
  readonly percent?: number | undefined;
}

export type FlagRules = Readonly<Partial<Record<Flag, FlagRule>>>;

export interface FlagValue {
  readonly value: boolean;
  /** In OpenFeature's words: `enabled: false`, a list, a percentage or roll-out, nothing said. */
  readonly reason: 'DISABLED' | 'TARGETING_MATCH' | 'SPLIT' | 'DEFAULT';
}

export interface RolloutTerms {
  /** Percentages of hosts, rising to 100. Default 10, 50, 100. */
  readonly steps: readonly number[];
  /** How long each step gathers moves. Default an hour. */
  readonly soakMs: number;
  /** Moves that a verdict needs with the flag, and as many without; 5 to 250. Default 20. */
  readonly minMoves: number;
  /** How much longer moves with the flag may take. Default 10. */
  readonly tolerancePercent: number;
}

export const ROLLOUT_ORDERS = ['pause', 'resume', 'promote', 'abort', 'clear'] as const;

/** `promote` takes the next step without a verdict. `abort` turns the flag off. `clear` leaves the flag to the rules again. */
export type RolloutOrder =
  | { readonly type: 'start'; readonly flag: Flag; readonly terms?: Partial<RolloutTerms> }
  | { readonly type: (typeof ROLLOUT_ORDERS)[number]; readonly flag: Flag };

export const ROLLOUT_PHASES = ['soaking', 'completed', 'paused', 'rolledBack', 'aborted'] as const;
export type RolloutPhase = (typeof ROLLOUT_PHASES)[number];

export interface RolloutDecision {
  /** The operator, or the host that led the group. */
  readonly by: string;
  readonly phase: RolloutPhase;
  /** The percentage of hosts after the decision; 0 once the roll-out was taken back. */
  readonly percent: number;
  /** The order or the evidence, for people. */
  readonly reason: string;
}

export interface RolloutStatus extends RolloutTerms {
  readonly phase: RolloutPhase;
  readonly percent: number;
  /** The hosts that the step includes. */
  readonly hosts: readonly string[];
  /** The evidence from this step's moves so far; null once the roll-out has ended. */
  readonly evidence: string | null;
  /** The last 32 decisions, oldest first. */
  readonly decisions: readonly RolloutDecision[];
}

/** `value` and `reason` are those of this host. */
export interface FlagStatus extends FlagValue {
  readonly flag: Flag;
  readonly rollout: RolloutStatus | null;
}

export interface Flags {
  list(): readonly FlagStatus[];
  /** Replaces this host's rules until the node stops. Throws `ERR_DWCP_CONFIG`, and changes nothing, for wrong rules. */
  setRules(rules: FlagRules): void;
  /**
   * Resolves when the order is in the group's log. Rejects with `ERR_DWCP_USAGE` for wrong terms or a wrong moment,
   * `ERR_DWCP_NO_QUORUM`, `ERR_DWCP_UNSUPPORTED` until all hosts are upgraded, and `ERR_DWCP_CONSENT` until enough voters of a
   * `pbft` group were given the same order.
   */
  order(order: RolloutOrder, operator: string): Promise<void>;
}
