import type { VmHistory } from '../../protocols/ownership/history/types.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../protocols/ownership/types.ts';
import type { Completion } from '../../util/errors.ts';
import type { GroupConsensus } from './group.ts';

/**
 * One host's view of the replicated record of VM owners. Only a command that this host has
 * **applied** from the log can let a VM run. A read, a timeout or an error never does.
 */
export interface Ownership {
  /**
   * Completes when this host has applied the command. Without a quorum the proposal is retried
   * until the timeout, and then fails with `ERR_DWCP_NO_QUORUM`; the command may still be applied
   * later. A null timeout waits forever, which a VM frozen for switchover requires. Too many
   * pending proposals fail with `ERR_DWCP_LIMIT`.
   */
  propose(
    command: OwnershipCommand,
    timeoutMs: number | null,
    done: Completion<OwnershipAnswer>,
  ): void;
  /**
   * Reports that this host froze its copy for switchover. A PBFT cluster commits a migration only
   * after that report is in its log.
   */
  fenced?(migrationId: string): void;
  readonly runAttestations?: RunAttestations | undefined;
  /**
   * The state that this host has applied. It may be stale, so use it only to show status or to
   * refuse a request.
   */
  get(vm: string): VmOwnership | null;
  list(): readonly VmOwnership[];
  /**
   * The VM's history as applied on this host, even if the VM has stopped. Null until the log's
   * upgrade entry is applied.
   */
  history(vm: string): VmHistory | null;
  /** The listener runs for each change of a VM, in log order, including changes from a snapshot. */
  onChange(listener: (vm: string, now: VmOwnership | null) => void): void;
  group(): GroupView;
  /**
   * False while changes may be replays of entries from before this agent started. Absent in
   * implementations that never replay.
   */
  hasCaughtUp?(): boolean;
  /** The highest epoch under which any VM was unregistered. */
  highestEpochGone(): number;
}

/**
 * Signs and verifies a destination's statement that a migrated VM runs there. A PBFT cluster
 * requires the signature.
 */
export interface RunAttestations {
  sign(migrationId: string): Uint8Array | null;
  /**
   * Verifies the statement. If this returns false, the source keeps its frozen copy and asks again.
   */
  accept(migrationId: string, attestation: Uint8Array | null): boolean;
}

/**
 * The text in `problem` when every voter has been PBFT primary and no request was executed. An
 * alert matches on this text.
 */
export const GROUP_IS_STUCK = 'the group is stuck';

export interface GroupView {
  readonly voters: readonly string[];
  readonly leader: string | null;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** A human-readable reason why no leader is known, or null. */
  readonly problem: string | null;
  /** Absent when the view comes from an agent of an older release. */
  readonly consensus?: GroupConsensus;
  /** Absent when the view comes from an agent of an older release. */
  readonly cluster?: ClusterView;
}

/** Which cluster this host is in, and whether it holds the same state as the others. */
export interface ClusterView {
  /** Null until every host has started with a release that knows data format 3. */
  readonly identity: string | null;
  /** The hosts that have not yet started with such a release. */
  readonly upgradeWaitsFor: readonly string[];
  /** The hosts whose state differs from this host's at the same index. */
  readonly disagreeing: readonly string[];
  /** Most voters have a different state, so this host makes no decisions about VMs. */
  readonly isOutvoted: boolean;
  /** A human-readable reason why this host refuses to start VMs, and what to do; otherwise null. */
  readonly problem: string | null;
}
