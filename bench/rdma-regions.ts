/**
 * Transfers one region over RDMA between two transports in this process, either zero-copy or
 * through the ring buffers.
 */
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  type NativeRegion,
} from '../src/native.ts';
import type { BulkRdmaCounters } from '../src/ports/rdma.ts';
import type { BulkLink, BulkStream, BulkTransport } from '../src/ports/transport.ts';
import { createNativeBulkTransport } from '../src/transports/native-bulk.ts';
import { assert } from '../src/util/assert.ts';
import { PAGE_BYTES } from '../src/util/pages.ts';
import { until } from './until.ts';

export interface RegionShape {
  readonly address: string;
  readonly streams: number;
  readonly sizeBytes: number;
  readonly isZeroCopy: boolean;
}

export interface RegionRun {
  readonly seconds: number;
  readonly bytes: number;
  readonly source: BulkRdmaCounters;
  readonly target: BulkRdmaCounters;
}

const WINDOW_BYTES = 2 ** 24;
const CHUNK_BYTES = 2 ** 20;
const TIMEOUT_MS = 60_000;
/** Pages are digested under a key, as in a migration. */
const NAME = { transferId: 1, epoch: 1, digestKey: '5a'.repeat(16) };

/** Transfers a region without zero pages. Fails if the two regions differ afterwards. */
export async function runRegions(shape: RegionShape): Promise<RegionRun> {
  const { address, streams, sizeBytes, isZeroCopy } = shape;
  const from = createFilledRegion('from', sizeBytes, 1);
  const to = createFilledRegion('to', sizeBytes, 2);
  const [listening, dialling] = [createNativeBulkTransport(), createNativeBulkTransport()];
  try {
    const target = opened(listening, isZeroCopy);
    const source = opened(dialling, isZeroCopy);
    const listened = listening.listen({ host: address, port: 0 }, (stream) => {
      stream.subscribe((event) => {
        if (event.type !== 'join') return;
        stream.sendJoin(Uint8Array.of(1));
        stream.attach(target);
      });
    });
    if (!listened.ok) throw listened.error;
    const { port } = listened.value;
    for (let index = 0; index < streams; index += 1) {
      await joined(dial(dialling, address, port), source);
    }
    target.receivePages({ ...NAME, region: to, isZeroCopy }, () => {});
    await until(
      () => {
        const { rdma } = source.counters();
        return (isZeroCopy ? rdma.directStreams : rdma.streams) === streams;
      },
      'the queue pairs are connected',
      { everyMs: 1 },
    );
    const seconds = await sent(source, from, isZeroCopy);
    const pages = sizeBytes / PAGE_BYTES;
    const isEqual = Buffer.from(digestPages(from, 0, pages)).equals(digestPages(to, 0, pages));
    assert(isEqual, 'what landed is what was sent');
    return {
      seconds,
      bytes: sizeBytes,
      source: source.counters().rdma,
      target: target.counters().rdma,
    };
  } finally {
    dialling.close();
    listening.close();
    from.close();
    to.close();
  }
}

function createFilledRegion(name: string, sizeBytes: number, seed: number): NativeRegion {
  const region = createRegion({ name, sizeBytes });
  fillRegionWithTestPages(region, seed, 0);
  return region;
}

function opened(transport: BulkTransport, isZeroCopy: boolean): BulkLink {
  const options = { peer: 'bench', windowBytes: WINDOW_BYTES, chunkBytes: CHUNK_BYTES };
  const link = transport.openLink(options);
  link.setRdma('require', '', isZeroCopy);
  return link;
}

function dial(transport: BulkTransport, host: string, port: number): BulkStream {
  return transport.dial({
    address: { host, port },
    localAddress: null,
    congestionControl: 'reno',
    connectTimeoutMs: TIMEOUT_MS,
  });
}

function joined(stream: BulkStream, link: BulkLink): Promise<void> {
  return new Promise((resolve, reject) => {
    stream.subscribe((event) => {
      if (event.type === 'challenge') stream.sendJoin(event.challenge);
      else if (event.type === 'join') {
        stream.attach(link);
        resolve();
      } else reject(event.error ?? new Error('a stream was closed'));
    });
  });
}

function sent(link: BulkLink, region: NativeRegion, isZeroCopy: boolean): Promise<number> {
  const pages = createPageSet(region.sizeBytes / PAGE_BYTES);
  pages.addAll();
  return new Promise((resolve, reject) => {
    const sender = link.sendPages({ ...NAME, region, isZeroCopy }, (event) => {
      if (event.type === 'failed') reject(event.error);
      else resolve((performance.now() - begunMs) / 1000);
    });
    const begunMs = performance.now();
    sender.send(pages);
  });
}
