/**
 * The messages of a replica. Messages identify hosts by name; the core's numbers for hosts stay
 * inside the replica.
 */
import type { dwcp } from '#wire';
import type { DepartureFacts } from '../../protocols/consensus/departure.ts';
import type { ReadGuarantee, Role } from '../../protocols/consensus/replica.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';

/**
 * On `full` the sender treats a proposal or a read as `ERR_DWCP_LIMIT` and an envelope as lost. A
 * stopped replica's unread messages are dead letters, so the sender also watches the replica.
 */
export type ReplicaCommand =
  /**
   * Answered with the application's answer when this host has applied the command, which happens once,
   * however often it was sent. Proposals that wait together may be applied in any order.
   *
   * `ERR_DWCP_NO_QUORUM`: patience is over (null: never); it may still be applied later.
   * `ERR_DWCP_LIMIT`: too many wait here, or the command is too large; it was not proposed.
   * `ERR_DWCP_OUTCOME_UNKNOWN`: the group forgot this host's session while a snapshot went past; it was
   * applied once or never, and will not be applied any more.
   * `ERR_DWCP_STORAGE`, `ERR_DWCP_CLOSED`: this replica's life is over; it may still be applied later.
   */
  | {
      readonly type: 'propose';
      readonly command: Uint8Array;
      readonly patienceMs: number | null;
      readonly done: Completion<Uint8Array>;
    }
  /** Answered when the application, as it is on this host, may be read under this guarantee. */
  | {
      readonly type: 'read';
      readonly guarantee: ReadGuarantee;
      readonly patienceMs: number | null;
      readonly done: Completion<ReadPoint>;
    }
  /** Only the leader can; `to` must be a voter. Answered when it leads, or with why it does not. */
  | { readonly type: 'transferLeadership'; readonly to: string; readonly done: Completion<void> }
  | { readonly type: 'status'; readonly done: Completion<ReplicaStatus> }
  | { readonly type: 'linkUp'; readonly peer: string }
  | { readonly type: 'linkDown'; readonly peer: string }
  /** `peer` is who the link says it is. */
  | { readonly type: 'envelope'; readonly peer: string; readonly envelope: dwcp.IEnvelope };

/** The application has applied at least `index`. */
export interface ReadPoint {
  readonly index: number;
  /** The guarantee that the read got: without a valid lease the read is linearizable. */
  readonly guarantee: ReadGuarantee['kind'];
}

export interface ReplicaStatus {
  readonly group: string;
  readonly self: string;
  /** The replica sends and answers nothing until the application is restored. */
  readonly phase: 'loading' | 'running' | 'halted';
  readonly role: Role;
  readonly term: number;
  /** Null while none is known. */
  readonly leader: string | null;
  readonly voters: readonly string[];
  /** Whether the core still counts on this host. Absent where the table of hosts alone says who votes. */
  readonly vote?: DepartureFacts['vote'];
  /** `voters` is not committed yet, so the voters before them may still be needed. */
  readonly isReconfiguring?: boolean;
  /** Voters that were not heard lately; only told while there is no leader, or by the leader. */
  readonly missing: readonly string[];
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly waitingProposals: number;
  readonly waitingBytes: number;
  /** Null while a leader is known; else what is missing, for people. */
  readonly problem: string | null;
}

/** The error for a request that timed out. The message names the missing hosts or the leader. */
export function noQuorum({ group, problem, leader, missing }: ReplicaStatus): DwcpError {
  const silent = missing.length === 0 ? '' : `; ${missing.join(', ')} not heard`;
  const why = problem ?? `its leader ${leader} did not get it done in time${silent}`;
  return new DwcpError('ERR_DWCP_NO_QUORUM', `the group "${group}" gave no answer: ${why}`, {
    hint:
      missing.length === 0
        ? 'What was proposed may still be applied later.'
        : `Bring back ${missing.join(' or ')}. What was proposed may still be applied later.`,
  });
}
