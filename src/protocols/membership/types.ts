/** Statements about hosts, and the inputs and effects of the membership core. */
import type { HostHealth } from '../../ports/group/group.ts';
import type { Rings } from './rings.ts';

export type Health = HostHealth;

/**
 * A host alone raises its own incarnation, to contradict what others say of it. Of two statements the one with the
 * higher incarnation counts; of the same incarnation the worse one.
 */
export interface Statement {
  readonly member: string;
  readonly health: Health;
  readonly incarnation: number;
  /** The member's signature of the incarnation. Incarnation 0 needs none: every member had it. */
  readonly proof: Uint8Array | null;
  /** The host whose probe went unanswered; suspicions only. */
  readonly accuser?: string;
}

export type MembershipMessage = {
  /** The sender's incarnation. Every message also shows that the sender is alive. */
  readonly incarnation: number;
  /** The proof of that incarnation; null where the receiver is known to have it. */
  readonly proof: Uint8Array | null;
  /** The digest of the sender's member table. */
  readonly digest: number;
  readonly statements: readonly Statement[];
} & (
  | (Asked & { readonly type: 'ping' })
  | (Asked & { readonly type: 'ack' })
  /** Wants `member` to be probed by the receiver, in its place. */
  | { readonly type: 'ask'; readonly sequence: number; readonly member: string }
  /** An `ask` was heard, whatever comes of it: the way between the two is good. */
  | { readonly type: 'asked'; readonly sequence: number }
  | { readonly type: 'news' }
  /** All that the sender knows, in one or more parts. */
  | { readonly type: 'table'; readonly wantsAnswer: boolean }
);

interface Asked {
  readonly sequence: number;
  /** The host that asked for the probe and gets the answer; null for the sender. */
  readonly origin: string | null;
}

export type MembershipInput = {
  readonly nowUs: number;
} /** All hosts of the group, as its log has them. */ & (
  | { readonly type: 'hosts'; readonly rings: Rings }
  | { readonly type: 'heard'; readonly from: string; readonly message: MembershipMessage }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  /** This host has another certificate. */
  | { readonly type: 'renewed' }
  | { readonly type: 'timer'; readonly timer: MembershipTimer }
);

export type MembershipTimer = 'probe' | 'news';

export type MembershipEffect =
  /** May be lost. */
  | { readonly type: 'send'; readonly to: string; readonly message: MembershipMessage }
  | { readonly type: 'setTimer'; readonly timer: MembershipTimer; readonly atUs: number }
  | {
      readonly type: 'changed';
      readonly member: string;
      readonly health: Health;
      readonly incarnation: number;
    }
  /** The hosts that this host has to reach from now on. */
  | { readonly type: 'neighbours'; readonly hosts: readonly string[] };
