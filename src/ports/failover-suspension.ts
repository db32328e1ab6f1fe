/** While failover is [suspended](../how-to/failover.md#suspend-failover), no VM fails over and no host is fenced. */
export interface FailoverSuspension {
  /** It was asked for, and lasts until `resumeFailover`. Otherwise it ends when the quorum is back. */
  readonly isOrdered: boolean;
  /** The operator who asked for it. Null if a program did, or nobody. */
  readonly by: string | null;
  /** When it was asked for, in Unix time. */
  readonly sinceMs: number | null;
  /** The voters without which there is no quorum, if their leaving has suspended it. */
  readonly awayHosts: readonly string[];
  /** The hosts that have not ended their lease. Their protected VMs still pause without a quorum. */
  readonly armedHosts: readonly string[];
}
