/** The state that the inbound and outbound halves of a simulated bulk link share. */
import type { CongestionControl } from '../../../src/ports/transport.ts';
import type { EncryptionStamp, SimLinkKeys } from './encryption.ts';
import type { ChunkName } from './frame.ts';
import type { Ack } from './sending.ts';

/** A link's view of a stream that carries its chunks. */
export interface Carrier {
  readonly id: number;
  readonly congestionControl: string;
  setCongestionControl(name: CongestionControl): void;
  /** The bytes of the chunks that this stream carried. */
  ackedBytes: number;
  readonly mayWrite: boolean;
  sendChunk(frame: Uint8Array, stamp: EncryptionStamp | null): void;
  sendAck(name: ChunkName, ack: Ack): void;
  sendReset(name: ChunkName): void;
  sendRefused(name: ChunkName, first: number, pages: readonly number[]): void;
  sendRefusalsAck(name: ChunkName, refusals: number): void;
  fail(code: 'ERR_DWCP_PROTOCOL' | 'ERR_DWCP_CORRUPT', message: string): void;
  /** Delivers a frame as if this stream had received it. */
  inject(frame: Uint8Array, stamp: EncryptionStamp): void;
  close(): void;
}

class LinkCounts {
  wireBytesSent = 0;
  wireBytesReceived = 0;
  chunksSent = 0;
  chunksReinjected = 0;
  chunksWritten = 0;
  chunksDuplicate = 0;
  chunksCorrupt = 0;
  framesForged = 0;
  framesReplayed = 0;
  chunksReencrypted = 0;
}

export class LinkState {
  readonly streams: Carrier[] = [];
  readonly counts: LinkCounts = new LinkCounts();
  keys: SimLinkKeys | null = null;
  isClosed = false;
}

export function nameOf({ transferId, epoch }: ChunkName): ChunkName {
  return { transferId, epoch };
}

export function isSame(a: ChunkName, b: ChunkName): boolean {
  return a.transferId === b.transferId && a.epoch === b.epoch;
}
