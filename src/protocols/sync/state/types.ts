/**
 * The inputs, messages and effects of the protocol that distributes large named byte arrays
 * ("states") between hosts.
 */
import type {
  ChunkReceiveEvent,
  ChunkTransfer,
  StateChunk,
  StateManifest,
  StateName,
  StateProgress,
} from '../../../ports/group/shared-state.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';

/**
 * Announces a named byte array (a "state") and the hashes of its chunks. The publishing host sends
 * this directly to each receiver, so the hosts that forward the chunks cannot tamper with the
 * hashes.
 */
export interface StateOfferMessage {
  readonly type: 'offer';
  readonly name: string;
  /** A random id of this publication. */
  readonly run: number;
  readonly chunks: readonly StateChunk[];
  /** The host from which the receiver should fetch the chunks. */
  readonly supplier: string;
}

/** A receiver's progress, sent to the publishing host in reply to each offer and at the end. */
export interface DownloadProgressReport {
  readonly type: 'report';
  readonly name: string;
  readonly run: number;
  readonly heldBytes: number;
  readonly fetchedBytes: number;
  readonly isDone: boolean;
  readonly error: DwcpError | null;
}

export interface ChunkRequest extends StateName {
  readonly type: 'want';
  readonly hash: string;
  readonly transferId: number;
}

/** Offers and requests are repeated periodically, so any message may be lost. */
export type StateMessage =
  | StateOfferMessage
  | DownloadProgressReport
  | ChunkRequest
  | { readonly type: 'sent'; readonly transferId: number };

export type BulkStateInput =
  /**
   * Sends the data that `manifest` lists to the hosts `to`. All its chunks must already be stored
   * on this host.
   */
  | { readonly type: 'publish'; readonly manifest: StateManifest; readonly to: readonly string[] }
  /** Stops offering and serving a state. No `published` effect follows. */
  | { readonly type: 'withdraw'; readonly name: string }
  | { readonly type: 'received'; readonly from: string; readonly message: StateMessage }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  | { readonly type: 'beat' }
  | {
      readonly type: 'begun';
      readonly manifest: StateManifest;
      readonly outcome: Outcome<readonly string[]>;
    }
  | {
      readonly type: 'committed';
      readonly manifest: StateManifest;
      readonly outcome: Outcome<void>;
    }
  | {
      readonly type: 'receiveEvent';
      readonly transfer: ChunkTransfer;
      readonly event: ChunkReceiveEvent;
    }
  | { readonly type: 'served'; readonly transfer: ChunkTransfer };

/**
 * The actions that the caller must perform. When it reports a result, it must pass back the same
 * manifest or transfer object, because they are compared by identity.
 */
export type BulkStateEffect =
  | { readonly type: 'send'; readonly to: string; readonly message: StateMessage }
  | { readonly type: 'needLink'; readonly peer: string }
  | { readonly type: 'setTimer'; readonly atUs: number }
  | { readonly type: 'begin' | 'commit' | 'arrived'; readonly manifest: StateManifest }
  /**
   * Operations on one chunk transfer: `receive` stores it, `verify` checks its hash, and `serve`
   * sends it. Each `receive` or `serve` is followed by exactly one `close`.
   */
  | { readonly type: 'receive' | 'verify' | 'serve' | 'close'; readonly transfer: ChunkTransfer }
  | { readonly type: 'refused'; readonly peer: string; readonly error: DwcpError }
  | { readonly type: 'progress'; readonly name: string; readonly progress: StateProgress }
  | {
      readonly type: 'published';
      readonly name: string;
      readonly outcome: Outcome<readonly StateProgress[]>;
    };

/** What the parts of the data distribution state machine share while it handles one input. */
export interface StateDistributorContext {
  nowUs: number;
  readonly effects: BulkStateEffect[];
  readonly linkedPeers: Set<string>;
  readonly randomId: () => number;
  /** Why the link to `peer`, although it is up, cannot carry chunks. */
  readonly dataProblemOf: (peer: string) => DwcpError | null;
}

export function keyOf({ origin, name }: StateName): string {
  return `${origin}@${name}`;
}

export function indexByHash(chunks: readonly StateChunk[]): Map<string, StateChunk> {
  return new Map(chunks.map((chunk) => [chunk.hash, chunk]));
}

export function storedBytesOf(chunks: Iterable<StateChunk>): number {
  return [...chunks].reduce((sum, { storedBytes }) => sum + storedBytes, 0);
}
