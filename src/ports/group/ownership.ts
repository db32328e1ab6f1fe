import type { Completion } from '../../util/errors.ts';
import type { ClusterEvent } from '../events.ts';
import type { VmHistory } from '../ownership/history.ts';
import type { OwnershipAnswer, OwnershipCommand, VmOwnership } from '../ownership/types.ts';
import type { GroupConsensus } from './group.ts';

export type CommandBatch = readonly [OwnershipCommand, ...OwnershipCommand[]];

/**
 * One host's view of the replicated record of VM owners. Only a command that this host has
 * **applied** from the log can let a VM run. A read, a timeout or an error never does.
 */
export interface Ownership {
  /**
   * Sends the commands together and in order, so that a crash does not send one without the others.
   * The log decides on each by itself. Completes with the last one's answer, when this host has
   * applied it. Without a quorum the proposal is retried until the timeout, and then fails with
   * `ERR_DWCP_NO_QUORUM`; the commands may still be applied later. A null timeout waits forever,
   * which a VM frozen for switchover requires. Too many pending proposals fail with `ERR_DWCP_LIMIT`.
   */
  propose(
    commands: CommandBatch,
    timeoutMs: number | null,
    done: Completion<OwnershipAnswer>,
  ): void;
  /**
   * Says that an urgent proposal may follow. An idle cluster then resumes its heartbeats, and replaces
   * a silent leader, before anything waits for it.
   */
  wake?(): void;
  /**
   * Answers true once this host has applied everything that was committed before the call, as a quorum
   * confirms without a log entry. False means that only an entry can show that, as under PBFT.
   */
  confirmCurrent?(done: Completion<boolean>): void;
  /**
   * Reports that this host has frozen the source VM of a migration for switchover. A PBFT cluster
   * commits a migration only after that report is in its log.
   */
  recordFreeze?(migrationId: string): void;
  readonly runAttestations?: RunAttestations | undefined;
  /**
   * The VM's owner according to the log entries that this host has applied. It may be stale, so use
   * it only to show status or to refuse a request, never to let a VM run.
   */
  get(vm: string): VmOwnership | null;
  list(): readonly VmOwnership[];
  /**
   * The VM's history as applied on this host, even if the VM has stopped. Null while the cluster
   * keeps no histories, which it does from data format 3 on.
   */
  history(vm: string): VmHistory | null;
  /** Whether the VM still has an owner, but was stopped or has left the cluster. */
  isStopping(vm: string): boolean;
  /** The cluster's latest events as applied on this host, oldest first. */
  events?(): readonly ClusterEvent[];
  /** The listener runs for each change of a VM, in log order, including changes from a snapshot. */
  onChange(listener: (vm: string, now: VmOwnership | null) => void): void;
  group(): GroupView;
  /**
   * False while changes may be replays of entries from before this agent started. Absent in
   * implementations that never replay.
   */
  hasCaughtUp?(): boolean;
  /** The highest ownership epoch that any VM had when it was removed from the log. */
  highestRetiredEpoch(): number;
}

/**
 * Signs and verifies a destination's statement that a migrated VM runs there. A PBFT cluster
 * requires the signature.
 */
export interface RunAttestations {
  sign(migrationId: string): Uint8Array | null;
  /**
   * Verifies the destination's signed statement that the migrated VM runs there. If this returns
   * false, the source keeps its own frozen VM process and asks again.
   */
  accept(migrationId: string, attestation: Uint8Array | null): boolean;
}

/**
 * The text in `problem` when every voter has been PBFT primary and no request was executed. An
 * alert matches on this text.
 */
export const CLUSTER_STUCK_TEXT = 'the group is stuck';

/** This host's view of the cluster's leader and replicated log. */
export interface GroupView {
  readonly voters: readonly string[];
  readonly leader: string | null;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** A human-readable reason why no leader is known, or null. */
  readonly problem: string | null;
  readonly consensus: GroupConsensus;
  readonly cluster: ClusterView;
}

/** Which cluster this host is in, and whether it holds the same state as the others. */
export interface ClusterView {
  /**
   * The cluster's unique id. It is null until every host has started, and the cluster has reached
   * data format 3.
   */
  readonly identity: string | null;
  /** The hosts that have not yet started a release that supports the cluster's next data format. */
  readonly upgradeWaitsFor: readonly string[];
  /** The hosts whose replicated state differs from this host's at the same log index. */
  readonly disagreeing: readonly string[];
  /** Most voters have a different state, so this host makes no decisions about VMs. */
  readonly isOutvoted: boolean;
  /** A human-readable reason why this host refuses to start VMs, and what to do; otherwise null. */
  readonly problem: string | null;
}
