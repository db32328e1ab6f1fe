/** Feature flags, and rollouts that turn a flag on host by host. */

/**
 * A migration uses the flags that its source has when it starts. All flags are on by default.
 * Turning one off has this effect:
 * - `encoding-v3`: pages are sent with profile `v1`.
 * - `direct-memory`: a QEMU VM's RAM is sent in QEMU's migration stream.
 * - `prediction`: plans and dry runs estimate bandwidth from earlier migrations, not from
 *   forecasts.
 * - `pbft`: the host does not initiate a switch to PBFT.
 */
export const FEATURE_FLAGS = ['encoding-v3', 'direct-memory', 'prediction', 'pbft'] as const;
export type Flag = (typeof FEATURE_FLAGS)[number];

/**
 * One host's own rule for a feature flag. The first field that applies decides the flag's value. A
 * cluster-wide rollout overrides `percent`, but none of the other fields.
 */
export interface FlagRule {
  /** False turns the flag off, regardless of the other fields and any rollout. */
  readonly enabled?: boolean | undefined;
  /** The ids of the nodes on which the flag is off (`deny`) or on (`allow`). */
  readonly deny?: readonly string[] | undefined;
  readonly allow?: readonly string[] | undefined;
  /** The percentage of hosts that get the flag, chosen by a stable hash of flag and node id. */
  readonly percent?: number | undefined;
}

/** One host's rules, by feature flag. */
export type FlagRules = Readonly<Partial<Record<Flag, FlagRule>>>;

/** Whether a feature flag is on, and why. */
export interface FlagValue {
  readonly value: boolean;
  /**
   * OpenFeature's reason codes. In order: `enabled: false`, an allow or deny list, a percentage or
   * rollout, no rule.
   */
  readonly reason: 'DISABLED' | 'TARGETING_MATCH' | 'SPLIT' | 'DEFAULT';
}

/** The steps of a rollout, and how each is judged. */
export interface RolloutTerms {
  /**
   * The percentage of hosts that have the flag at each step, rising to 100. Default 10, 50, 100.
   */
  readonly steps: readonly number[];
  /** How long each step of the rollout collects migration results. Default: one hour. */
  readonly soakMs: number;
  /**
   * The number of migrations needed to judge a step of the rollout: this many with the feature flag
   * on, and as many with it off. 5 to 250; default 20.
   */
  readonly minMoves: number;
  /** How much longer migrations with the flag may take, in percent. Default 10. */
  readonly tolerancePercent: number;
}

export const ROLLOUT_ORDERS = ['pause', 'resume', 'promote', 'abort', 'clear'] as const;

/**
 * An operator's command for the rollout of a feature flag. `promote` advances to the next step
 * without waiting for migration results. `abort` turns the flag off. `clear` removes the rollout,
 * so that each host's own rules decide again.
 */
export type RolloutOrder =
  | { readonly type: 'start'; readonly flag: Flag; readonly terms?: Partial<RolloutTerms> }
  | { readonly type: (typeof ROLLOUT_ORDERS)[number]; readonly flag: Flag };

export const ROLLOUT_PHASES = ['soaking', 'completed', 'paused', 'rolledBack', 'aborted'] as const;
/** A rollout is `soaking` while its current step collects migration results. */
export type RolloutPhase = (typeof ROLLOUT_PHASES)[number];

/** One change of a rollout's phase or percentage. */
export interface RolloutDecision {
  /** The operator who made the decision or, if it was automatic, the host that was leader. */
  readonly by: string;
  readonly phase: RolloutPhase;
  /**
   * The percentage of hosts that have the feature flag on after this decision; 0 after a rollback.
   */
  readonly percent: number;
  /**
   * Why the decision was made, as text: an operator's command, or the migration results behind it.
   */
  readonly reason: string;
}

/** The progress of a rollout. */
export interface RolloutStatus extends RolloutTerms {
  readonly phase: RolloutPhase;
  readonly percent: number;
  /** The hosts that have the flag on in the rollout's current step. */
  readonly hosts: readonly string[];
  /**
   * A summary of how this step's migrations with and without the flag compare so far; null once the
   * rollout has ended.
   */
  readonly evidence: string | null;
  /** The last 32 decisions, oldest first. */
  readonly decisions: readonly RolloutDecision[];
}

/** A feature flag's value on this host, with the state of its cluster-wide rollout. */
export interface FlagStatus extends FlagValue {
  readonly flag: Flag;
  readonly rollout: RolloutStatus | null;
}

/** Feature flags and their gradual rollouts. It is `node.flags`. */
export interface Flags {
  list(): readonly FlagStatus[];
  /**
   * Replaces this host's rules for feature flags until the node stops. Invalid rules throw
   * `ERR_DWCP_CONFIG` and change nothing.
   */
  setRules(rules: FlagRules): void;
  /**
   * Resolves when the order is in the replicated log. Rejects with `ERR_DWCP_USAGE` if the terms
   * are invalid or the rollout's phase does not allow the order, `ERR_DWCP_NO_QUORUM`,
   * `ERR_DWCP_UNSUPPORTED` until every initial voter has started, and `ERR_DWCP_CONSENT` until enough voters
   * of a `pbft` cluster were given the same order.
   */
  order(order: RolloutOrder, operator: string): Promise<void>;
}
