/**
 * The messages to a consensus replica. They identify hosts by name; the numeric ids that the
 * consensus algorithm uses stay inside the replica.
 */

import type { dwcp } from '#wire';
import type { Application } from '../../protocols/consensus/application.ts';
import type { DepartureFacts } from '../../protocols/consensus/departure.ts';
import type { ElectionState } from '../../protocols/consensus/election-state.ts';
import type { ReadGuarantee, Role } from '../../protocols/consensus/replica.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';

/**
 * The commands to a replica. If its mailbox is full, the sender fails a proposal or a read with
 * `ERR_DWCP_LIMIT`, and treats a peer's message (`envelope`) as lost. A replica that stops
 * refuses its unread requests, and takes no more.
 */
export type ReplicaCommand =
  /**
   * Completes with the application's result once this host has applied the command. A command is
   * applied once, however often it is retransmitted. Concurrent proposals may be applied in any
   * order. Errors:
   *
   * - `ERR_DWCP_NO_QUORUM`: timed out (null means no timeout). It may still be applied later.
   * - `ERR_DWCP_LIMIT`: too many pending proposals, or the command is too large. It was not
   *   proposed.
   * - `ERR_DWCP_OUTCOME_UNKNOWN`: this host's session was evicted within entries that it only
   *   received as a snapshot. The command was applied once or never, and will not be applied later.
   * - `ERR_DWCP_STORAGE`, `ERR_DWCP_CLOSED`: this replica has stopped. It may still be applied
   *   later.
   */
  | {
      readonly type: 'propose';
      readonly command: Uint8Array;
      readonly timeoutMs: number | null;
      readonly done: Completion<Uint8Array>;
    }
  /** Completes once the local state machine can be read with the requested guarantee. */
  | {
      readonly type: 'read';
      readonly guarantee: ReadGuarantee;
      readonly timeoutMs: number | null;
      readonly done: Completion<AppliedReadIndex>;
    }
  /** Leader only, and `to` must be a voter. Completes when `to` leads, or fails with the reason. */
  | { readonly type: 'transferLeadership'; readonly to: string; readonly done: Completion<void> }
  /** Ends the rest of an idle Raft cluster. PBFT ignores it. */
  | { readonly type: 'wake' }
  | { readonly type: 'status'; readonly done: Completion<ReplicaStatus> }
  | { readonly type: 'linkUp'; readonly peer: string }
  | { readonly type: 'linkDown'; readonly peer: string }
  /** `peer` is the sender's identity according to the link. */
  | { readonly type: 'envelope'; readonly peer: string; readonly envelope: dwcp.Envelope };

/** The application has applied at least `index`. */
export interface AppliedReadIndex {
  readonly index: number;
  /** The guarantee actually provided. A lease read without a valid lease is `linearizable`. */
  readonly guarantee: ReadGuarantee['kind'];
}

/** The end of a replica's log, including entries that may never be committed. */
export interface LogTail {
  readonly lastTerm: number;
  readonly lastIndex: number;
  readonly election: ElectionState | undefined;
  /** Brings another application to the state after the last entry. */
  readonly applyTo: (application: Application) => void;
}

export interface ReplicaStatus {
  readonly group: string;
  readonly self: string;
  /** The replica sends and answers nothing until the application is restored. */
  readonly phase: 'loading' | 'running' | 'halted';
  readonly role: Role;
  readonly term: number;
  /** This replica has voted in `term`. Absent for an engine without elections. */
  readonly hasVoted?: boolean;
  /** Null while no leader is known. */
  readonly leader: string | null;
  readonly voters: readonly string[];
  /**
   * Whether the consensus engine still needs this host's vote, which delays the shutdown of a
   * removed host. Absent for an engine that takes its voters only from the replicated host table.
   */
  readonly vote?: DepartureFacts['vote'];
  /** A change of voters is not complete, so hosts outside `voters` may be needed too. */
  readonly isReconfiguring?: boolean;
  /** Voters not heard from recently. Filled in only on the leader, or while there is no leader. */
  readonly missing: readonly string[];
  readonly commitIndex: number;
  readonly appliedIndex: number;
  /** How many whole MiB a non-voter has of the snapshot that it is receiving. */
  readonly snapshotMibReceived?: number;
  readonly waitingProposalCount: number;
  /** A human-readable reason why there is no leader, or null if there is one. */
  readonly problem: string | null;
}

/** The error for a request that timed out. The message names the missing hosts or the leader. */
export function noQuorumError({ group, problem, leader, missing }: ReplicaStatus): DwcpError {
  const unreachableSuffix = missing.length === 0 ? '' : `; ${missing.join(', ')} unreachable`;
  const why =
    problem ??
    `its leader ${leader} did not get a quorum to confirm the request in time${unreachableSuffix}`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', `the cluster "${group}" did not answer: ${why}`, {
    hint:
      missing.length === 0
        ? 'The request may still be applied later. Check "dwcp status" before you repeat it.'
        : `Bring back ${missing.join(' or ')}, as many as a quorum needs. The request may still be applied later. If they have new addresses, use "dwcp host set-address". If they are permanently lost: dwcp group recover --dry-run`,
  });
}

export function replicaStoppedError(group: string): DwcpError {
  const what = `the request was interrupted: this host's consensus service for cluster "${group}" was stopped`;
  return new DwcpError('ERR_DWCP_CLOSED', what, {
    hint: 'Once the agent runs again, check with "dwcp status" whether the request took effect before you repeat it.',
  });
}

export function commandTooLargeError(bytes: number, maxBytes: number): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `cannot write to the cluster log: a command of ${bytes} bytes is too large: the limit is ${maxBytes}`,
    {
      hint: 'Make the request smaller, for example by shortening a VM definition.',
      isRetryable: false,
    },
  );
}
