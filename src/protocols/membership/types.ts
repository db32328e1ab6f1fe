/** The updates, messages, inputs and effects of the SWIM core. */
import type { HostHealth } from '../../ports/group/group.ts';
import type { GossipRings } from './rings.ts';

export type Health = HostHealth;

/**
 * A SWIM update about one host. Only the host itself raises its incarnation, to refute a suspicion.
 * The update with the higher incarnation wins. At equal incarnations, the worse health wins.
 */
export interface MemberUpdate {
  readonly member: string;
  readonly health: Health;
  readonly incarnation: number;
  /** The host's own signature of `incarnation`. Null for incarnation 0, which needs no proof. */
  readonly proof: Uint8Array | null;
  /** The host whose probe went unanswered; suspicions only. */
  readonly accuser?: string;
}

export type MembershipMessage = {
  /** The sender's incarnation. Every message also shows that the sender is alive. */
  readonly incarnation: number;
  /** The sender's signature of its incarnation number. Null if the receiver already has it. */
  readonly proof: Uint8Array | null;
  /**
   * A checksum of the sender's table of members and their health, to detect that the receiver's
   * differs.
   */
  readonly digest: number;
  readonly statements: readonly MemberUpdate[];
} & (
  | (PingAckFields & { readonly type: 'ping' })
  | (PingAckFields & { readonly type: 'ack' })
  /** SWIM's ping-req: asks the receiver to probe `member` on the sender's behalf. */
  | { readonly type: 'ask'; readonly sequence: number; readonly member: string }
  /**
   * Confirms that a request for an indirect probe (`ask`) arrived, whatever the probe's result. It
   * shows the requester that the helping host is reachable.
   */
  | { readonly type: 'asked'; readonly sequence: number }
  | { readonly type: 'gossip' }
  /** The sender's full member table, in one or more parts. */
  | { readonly type: 'table'; readonly wantsAnswer: boolean }
);

interface PingAckFields {
  readonly sequence: number;
  /**
   * For an indirect probe, the host that requested it and gets the ack. Null for a direct probe.
   */
  readonly origin: string | null;
}

export type MembershipInput = {
  readonly nowUs: number;
} & ( // `hosts`: all hosts of the cluster, according to the log.
  | { readonly type: 'hosts'; readonly rings: GossipRings }
  | { readonly type: 'received'; readonly from: string; readonly message: MembershipMessage }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  /** This host's certificate was renewed, so it must sign a new incarnation. */
  | { readonly type: 'renewed' }
  | { readonly type: 'timer'; readonly timer: MembershipTimer }
);

export type MembershipTimer = 'probe' | 'gossip';

export type MembershipEffect =
  /** The message may be lost. */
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
