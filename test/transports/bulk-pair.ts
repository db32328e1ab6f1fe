/**
 * Two bulk transports joined by one link. They are native and on loopback, unless a `Ground`
 * provides others.
 */

import assert from 'node:assert/strict';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  type NativeContentCache,
  type NativeRegion,
} from '../../src/native.ts';
import type { PageSet, Region } from '../../src/ports/memory.ts';
import type { RdmaPolicy } from '../../src/ports/rdma.ts';
import type {
  BulkKeys,
  BulkLink,
  BulkStream,
  BulkTransport,
  PageSendCounters,
  RefusedConnections,
} from '../../src/ports/transport.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

export const MIB: number = 2 ** 20;
export const DIGEST_KEY = '000102030405060708090a0b0c0d0e0f';

/** The environment of the two hosts, real or simulated: their transports, memory and clock. */
export interface Ground {
  readonly listening: BulkTransport;
  readonly dialling: BulkTransport;
  /** The address of the listening host. */
  readonly host: string;
  readonly nowMs: () => number;
  /** Creates a filled region in which every `zeroEvery`th page is zero. With 0, none is. */
  readonly region: (sizeBytes: number, seed: number, zeroEvery: number) => Region;
  readonly pageSet: (count: number) => PageSet;
  readonly digests: (region: Region, count: number) => Uint8Array;
  readonly close: () => void;
}

export interface PairOptions {
  readonly ground?: Ground;
  readonly streams: number;
  readonly windowBytes?: number;
  readonly chunkBytes?: number;
  readonly threads?: number;
  /** The target's listen address. Defaults to loopback. */
  readonly host?: string;
  readonly rdma?: RdmaPolicy;
  /** Allows zero-copy RDMA writes from region to region. */
  readonly rdmaZeroCopy?: boolean;
  /** Allows zero-copy chunks over TCP. */
  /** The source's keys. The target gets them with send and receive swapped. */
  readonly keys?: BulkKeys | null;
  /** Content caches of source and target. */
  readonly caches?: readonly [NativeContentCache, NativeContentCache];
}

/** Returns fixed keys, so that a test can decrypt what it sees on the wire. */
export function someKeys(over: Partial<BulkKeys> = {}): BulkKeys {
  const secret = (fill: number): Uint8Array => new Uint8Array(32).fill(fill);
  return { keyBits: 128, sendSecret: secret(7), receiveSecret: secret(9), ...over };
}

export function turned(keys: BulkKeys | null): BulkKeys | null {
  if (keys === null) return null;
  return { ...keys, sendSecret: keys.receiveSecret, receiveSecret: keys.sendSecret };
}

export interface Pair {
  readonly ground: Ground;
  readonly listening: BulkTransport;
  readonly dialling: BulkTransport;
  readonly source: BulkLink;
  readonly target: BulkLink;
  /** The streams that the source dialled. */
  readonly streams: BulkStream[];
  /** The streams that joined the target, including the test's raw peers. */
  readonly accepted: BulkStream[];
  readonly port: number;
  /** The errors that ended joined streams, on the listening side. */
  readonly lost: DwcpError[];
  readonly refused: RefusedConnections[];
  /** Dials one more stream. */
  redial(): Promise<BulkStream>;
  close(): void;
}

export async function pairUp(options: PairOptions): Promise<Pair> {
  const { windowBytes = 16 * MIB, chunkBytes = 256 * 1024, threads = 2 } = options;
  const { keys = null, caches, rdma = 'off' } = options;
  const { ground = nativeGround(threads, caches) } = options;
  const { listening, dialling } = ground;
  const { host = ground.host } = options;
  const shared = { windowBytes, chunkBytes };
  const target = listening.openLink({ ...shared, peer: 'a', keys: turned(keys) });
  const source = dialling.openLink({ ...shared, peer: 'b', keys });
  target.setRdma(rdma, '', options.rdmaZeroCopy);
  source.setRdma(rdma, '', options.rdmaZeroCopy);
  const lost: DwcpError[] = [];
  const accepted: BulkStream[] = [];
  const refused: RefusedConnections[] = [];
  const listened = listening.listen(
    { host, port: 0 },
    (stream) => {
      accepted.push(stream);
      acceptInto(stream, target, lost);
    },
    (report) => refused.push(report),
  );
  assert.ok(listened.ok);
  const { port } = listened.value;
  const streams: BulkStream[] = [];
  const redial = (): Promise<BulkStream> => dialJoined(dialling, source, port, host);
  for (let i = 0; i < options.streams; i++) streams.push(await redial());
  const close = (): void => {
    dialling.close();
    listening.close();
    ground.close();
  };
  return {
    ground,
    listening,
    dialling,
    source,
    target,
    streams,
    accepted,
    port,
    lost,
    refused,
    redial,
    close,
  };
}

function nativeGround(threads: number, caches: PairOptions['caches']): Ground {
  const [sourceCache, targetCache] = caches ?? [null, null];
  return {
    ...NATIVE_MEMORY,
    listening: createNativeBulkTransport({ threads, contentCache: targetCache }),
    dialling: createNativeBulkTransport({ threads, contentCache: sourceCache }),
    host: '127.0.0.1',
    close: () => {},
  };
}

const NATIVE_MEMORY: Pick<Ground, 'nowMs' | 'region' | 'pageSet' | 'digests'> = {
  nowMs: () => performance.now(),
  region: (sizeBytes, seed, zeroEvery) => {
    const region = createRegion({ name: `r${seed}`, sizeBytes });
    fillRegionWithTestPages(region, seed, zeroEvery);
    return region;
  },
  pageSet: createPageSet,
  digests: (region, count) => digestPages(region as NativeRegion, 0, count),
};

function acceptInto(stream: BulkStream, link: BulkLink, lost: DwcpError[]): void {
  stream.subscribe((event) => {
    if (event.type === 'join') {
      stream.sendJoin(Uint8Array.of(1));
      stream.attach(link);
    } else if (event.type === 'closed' && event.error !== null) {
      lost.push(event.error);
    }
  });
}

export function dialJoined(
  transport: BulkTransport,
  link: BulkLink,
  port: number,
  host = '127.0.0.1',
  localAddress: string | null = null,
): Promise<BulkStream> {
  const stream = transport.dial({
    address: { host, port },
    localAddress,
    congestionControl: 'reno',
    connectTimeoutMs: 30_000,
  });
  return new Promise((resolve, reject) => {
    stream.subscribe((event) => {
      if (event.type === 'challenge') {
        assert.equal(event.challenge.length, 16);
        assert.equal(event.congestionControl, 'reno');
        stream.sendJoin(event.challenge);
      } else if (event.type === 'join') {
        stream.attach(link);
        resolve(stream);
      } else {
        reject(event.error ?? new Error('closed'));
      }
    });
  });
}

export interface TransferResult {
  /** From the send to the last acknowledgement. */
  readonly tookMs: number;
  readonly counters: PageSendCounters;
  readonly sourceDigests: Uint8Array;
  readonly receivedMemoryDigests: Uint8Array;
  readonly receivedDigests: Uint8Array;
  /** How many pages the receiver reports as written, on a first and on a second query. */
  readonly toldPages: readonly [number, number];
}

/** Every fourth page is zero at the source; the target starts full, so that a zero must be written. */
export async function transferPages(
  pair: Pick<Pair, 'source' | 'target'> & { readonly ground?: Pair['ground'] },
  sizeBytes: number,
  onSent: () => void = () => {},
  transferId = 42,
): Promise<TransferResult> {
  const { region, pageSet, digests, nowMs } = pair.ground ?? NATIVE_MEMORY;
  const from = region(sizeBytes, transferId, 4);
  const to = region(sizeBytes, transferId + 1, 0);
  const count = sizeBytes / PAGE_BYTES;
  const pages = pageSet(count);
  pages.addAll();
  const name = { transferId, epoch: 1 };
  return new Promise((resolve, reject) => {
    const receiver = pair.target.receivePages({ ...name, region: to }, (event) =>
      reject(event.error),
    );
    const sender = pair.source.sendPages({ ...name, region: from }, (event) => {
      if (event.type === 'failed') {
        reject(event.error);
        return;
      }
      const { counters } = event;
      const [written, writtenSince] = [pageSet(count), pageSet(count)];
      for (const into of [written, writtenSince]) receiver.takeWrittenChunks(into);
      const transferResult = {
        tookMs: nowMs() - begunMs,
        counters,
        sourceDigests: digests(from, count),
        receivedMemoryDigests: digests(to, count),
        receivedDigests: expandDigests(receiver.digestTable()(0, count)),
        toldPages: [written.size(), writtenSince.size()] as const,
      };
      sender.close();
      receiver.close();
      resolve(transferResult);
    });
    const begunMs = nowMs();
    sender.send(pages);
    onSent();
  });
}

export function assertEqualMemory(transferResult: Omit<TransferResult, 'toldPages'>): void {
  assert.ok(
    Buffer.from(transferResult.sourceDigests).equals(transferResult.receivedMemoryDigests),
    'memory differs',
  );
  assert.ok(
    Buffer.from(transferResult.sourceDigests).equals(transferResult.receivedDigests),
    'digests differ',
  );
}
