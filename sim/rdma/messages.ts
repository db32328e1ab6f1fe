/**
 * The messages that the two agents exchange over TCP, alongside RDMA. The names follow
 * `native/engine/frame.h`.
 */
import type { LinkAck } from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { Chunk, QueuePair } from './queue-pair.ts';
import type { RdmaRegion } from './region.ts';

export const CONTROL_PORT = 7_100;
export const SMALL_BYTES = 128;
export const PAGES_PER_CHUNK = 4;
/** The bytes of the flow-control window that each chunk uses. */
export const CHUNK_BYTES: number = PAGES_PER_CHUNK * PAGE_BYTES;

/** The destination's queue pair for a path, and the memory key for writes over that path. */
export interface Grant {
  readonly path: number;
  readonly pair: QueuePair;
  readonly key: RdmaRegion;
}

export type ToDestination =
  | { readonly type: 'hello'; readonly move: number }
  /** Lets the source detect that the destination is gone. */
  | { readonly type: 'ping' }
  | { readonly type: 'reopen' }
  | { readonly type: 'pathAsk'; readonly path: number }
  | { readonly type: 'copy'; readonly chunk: Chunk }
  | { readonly type: 'frozen' };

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
