/**
 * The messages between links and the node actor. Links report to the node actor, which routes
 * envelopes to migration sessions and gives them the link's bulk transport.
 */
import type { dwcp } from '#wire';
import type { LinkMode, LinkModeChange } from '../../api.ts';
import type { BulkLink } from '../../ports/transport.ts';
import type { LinkBandwidthLimit } from '../../protocols/link/encoding.ts';
import type { NetworkPath } from '../../protocols/link/network-path.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { ActorRef } from '../host/system.ts';

/** Writes to the connection at once. The envelope is lost while the link is down. */
export type SendEnvelope = (envelope: dwcp.IEnvelope) => void;

/**
 * A report from a link to the node actor. If that actor's mailbox is full, the link queues its
 * reports, and drops the connection if too many pile up.
 */
export type LinkReport =
  | {
      readonly type: 'linkUp';
      readonly peer: string;
      readonly bulk: BulkLink;
      readonly link: ActorRef<LinkCommand>;
      readonly send: SendEnvelope;
      /** True when the peer's process changed since the last link, so its volatile state is gone. */
      readonly peerRestarted: boolean;
      /** The network that the bulk streams use now. */
      readonly networkPath: () => NetworkPath | null;
    }
  /** `isRefusal`: the peer was reached, but an identity check failed. */
  | {
      readonly type: 'linkDown';
      readonly peer: string;
      readonly error: DwcpError;
      readonly isRefusal?: boolean;
    }
  /** The link is still down, and more is known about why. */
  | { readonly type: 'linkStillDown'; readonly peer: string; readonly error: DwcpError }
  /** The peer answers, but no bulk stream is up. Sent once per reason, and with null on recovery. */
  | { readonly type: 'linkTrouble'; readonly peer: string; readonly error: DwcpError | null }
  | { readonly type: 'linkMode'; readonly peer: string; readonly status: LinkModeStatus }
  | { readonly type: 'envelope'; readonly peer: string; readonly envelope: dwcp.Envelope };

/**
 * A command from any actor to a link. It is lost if the link's mailbox is full or the link is down.
 */
export type LinkCommand =
  | ({ readonly type: 'setMaxBandwidth' } & LinkBandwidthLimit)
  /**
   * Pings the peer. `onPeerResponse` runs when the next frame arrives, or never if the link drops first.
   */
  | { readonly type: 'probe'; readonly onPeerResponse: () => void }
  /** Announces a transfer of `bytes` bytes, so that the link can measure its network first. */
  | { readonly type: 'willSend'; readonly bytes: number }
  | { readonly type: 'setMode'; readonly policy: LinkMode | 'auto' }
  /**
   * Asks for more compression or more streams because a migration is not converging. Fails if the
   * link is already at its limit.
   */
  | {
      readonly type: 'press';
      readonly migrationId: string;
      readonly what: 'compress' | 'streams';
      readonly done: Completion<void>;
    }
  /**
   * The migration has ended, so the link can drop the extra compression or streams that it asked
   * for.
   */
  | { readonly type: 'release'; readonly migrationId: string };

export interface LinkModeStatus {
  readonly mode: LinkMode;
  readonly policy: LinkMode | 'auto';
  readonly change: LinkModeChange | null;
}
