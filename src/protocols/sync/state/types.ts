/** The inputs, messages and effects of bulk state distribution. */
import type {
  ChunkTransfer,
  LandingEvent,
  StateChunk,
  StateManifest,
  StateName,
  StateProgress,
} from '../../../ports/group/shared-state.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';

/** Sent directly from the origin to each receiver, so no third host can tamper with the hashes. */
export interface Offer {
  readonly type: 'offer';
  readonly name: string;
  /** A random id of this publication. */
  readonly run: number;
  readonly chunks: readonly StateChunk[];
  /** The host before the receiver in the chain. */
  readonly supplier: string;
}

/** The answer to each offer. */
export interface Report {
  readonly type: 'report';
  readonly name: string;
  readonly run: number;
  readonly heldBytes: number;
  readonly fetchedBytes: number;
  readonly isDone: boolean;
  readonly error: DwcpError | null;
}

export interface Want extends StateName {
  readonly type: 'want';
  readonly hash: string;
  readonly transferId: number;
}

/** Offers and requests are repeated periodically, so any message may be lost. */
export type StateMessage =
  | Offer
  | Report
  | Want
  | { readonly type: 'sent'; readonly transferId: number };

export type StateInput =
  /** All chunks must already be in this host's store. */
  | { readonly type: 'publish'; readonly manifest: StateManifest; readonly to: readonly string[] }
  | { readonly type: 'heard'; readonly from: string; readonly message: StateMessage }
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
  | { readonly type: 'landing'; readonly transfer: ChunkTransfer; readonly event: LandingEvent }
  | { readonly type: 'served'; readonly transfer: ChunkTransfer };

/** Manifests and transfers come back in inputs as the same objects. */
export type StateEffect =
  | { readonly type: 'send'; readonly to: string; readonly message: StateMessage }
  | { readonly type: 'needLink'; readonly peer: string }
  | { readonly type: 'setTimer'; readonly atUs: number }
  | { readonly type: 'begin' | 'commit' | 'arrived'; readonly manifest: StateManifest }
  /** `land` receives a chunk and `serve` sends one. Each is followed by exactly one `close`. */
  | { readonly type: 'land' | 'verify' | 'serve' | 'close'; readonly transfer: ChunkTransfer }
  | { readonly type: 'refused'; readonly peer: string; readonly error: DwcpError }
  | { readonly type: 'progress'; readonly name: string; readonly progress: StateProgress }
  | {
      readonly type: 'published';
      readonly name: string;
      readonly outcome: Outcome<readonly StateProgress[]>;
    };

/** The context that the parts of the core share during a step. */
export interface Surroundings {
  nowUs: number;
  readonly effects: StateEffect[];
  readonly linked: Set<string>;
  readonly drawId: () => number;
}

export function keyOf({ origin, name }: StateName): string {
  return `${origin}@${name}`;
}

export function byHash(chunks: readonly StateChunk[]): Map<string, StateChunk> {
  return new Map(chunks.map((chunk) => [chunk.hash, chunk]));
}

export function storedBytesOf(chunks: Iterable<StateChunk>): number {
  return [...chunks].reduce((sum, { storedBytes }) => sum + storedBytes, 0);
}
