/** The messages of two agents over TCP, beside their queue pairs. The names follow `native/engine/frame.h`. */
import type { LinkAck } from '../../src/native.ts';
import type { QueuePair } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

export const CONTROL_PORT = 7_100;
export const SMALL_BYTES = 128;
export const PAGES_PER_CHUNK = 4;
/** Each chunk's share of the window. */
export const CHUNK_BYTES: number = PAGES_PER_CHUNK * 4_096;

/** A page's version stands for its bytes in a copy, and for its digest in a doorbell. */
export interface Chunk {
  readonly seq: number;
  readonly pages: readonly number[];
  readonly versions: readonly number[];
}

/** The destination's end of a path, and the key that this path may write by. */
export interface Grant {
  readonly path: number;
  readonly pair: QueuePair;
  readonly key: RdmaRegion;
}

export type ToDestination =
  | { readonly type: 'hello'; readonly move: number }
  /** A source finds out by pings that its peer is gone. */
  | { readonly type: 'ping' }
  | { readonly type: 'reopen' }
  | { readonly type: 'pathAsk'; readonly path: number }
  | { readonly type: 'copy'; readonly chunk: Chunk }
  | { readonly type: 'fenced' };

export type ToSource =
  | {
      readonly type: 'welcome';
      readonly session: number;
      readonly windowBytes: number;
      readonly grants: readonly Grant[];
    }
  | { readonly type: 'grant'; readonly grant: Grant }
  | { readonly type: 'ack'; readonly ack: LinkAck; readonly refused: number }
  | { readonly type: 'refused'; readonly first: number; readonly pages: readonly number[] }
  | { readonly type: 'closed' | 'pathGone'; readonly path: number }
  | { readonly type: 'committed' };
