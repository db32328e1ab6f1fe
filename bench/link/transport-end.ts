/** One end of a bare link, in its own process: the real engine, with the requested number of streams. */
import type { BulkKeys, BulkStream, HostPort } from '../../src/ports/transport.ts';
import { processCpuUs } from '../../src/system/cpu.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { assert } from '../../src/util/assert.ts';
import { childPlan, serve } from '../child.ts';
import { until } from '../until.ts';
import { CONGESTION_CONTROL as congestionControl } from './congestion-control.ts';
import { TestPages } from './test-pages.ts';

export interface Shape {
  readonly streams: number;
  readonly chunkBytes: number;
  readonly regionBytes: number;
  readonly passes: number;
  readonly isEncrypted?: boolean;
  /** Without it, the streams are TCP on loopback. */
  readonly rdma?: { readonly address: string; readonly isZeroCopy: boolean };
}

export type End = typeof functions;

const WINDOW_BYTES = 64 * 2 ** 20;
const RESIDENT_SAMPLE_MS = 200;
const CONNECT_TIMEOUT_MS = 10_000;
/** The time-out is long, so that a slow link does not lose its streams. */
const UNREAD_TIMEOUT_MS = 30_000;

const { isSender, ...shape } = childPlan<Shape & { readonly isSender: boolean }>();
const { chunkBytes, rdma } = shape;
const pages = new TestPages(isSender, shape.regionBytes);
const transport = createNativeBulkTransport();
const windowBytes = Math.max(WINDOW_BYTES, 4 * chunkBytes);
const keys = shape.isEncrypted ? fixedKeys() : null;
const link = transport.openLink({ peer: 'bench', windowBytes, chunkBytes, keys });
const refused = link.tune({ congestionControl, chunkBytes, unreadTimeoutMs: UNREAD_TIMEOUT_MS });
assert(refused === null, `the engine refuses its tuning: ${refused}`);
if (rdma) link.setRdma('require', '', rdma.isZeroCopy);
const receiver = isSender ? null : pages.receive(link, rdma?.isZeroCopy);

let attachedStreams = 0;
let before = { cpuUs: 0, residentBytes: 0 };
let peakBytes = 0;

/** They stand in for the result of a handshake. */
function fixedKeys(): BulkKeys {
  const secret = (isOfSender: boolean): Uint8Array => new Uint8Array(32).fill(isOfSender ? 1 : 2);
  return { keyBits: 128, sendSecret: secret(isSender), receiveSecret: secret(!isSender) };
}

function attach(stream: BulkStream): void {
  stream.subscribe((event) => {
    if (event.type === 'challenge') {
      assert(event.congestionControl === congestionControl, 'the kernel took our algorithm');
    }
    if (event.type === (isSender ? 'challenge' : 'join')) stream.sendJoin(Uint8Array.of(1));
    if (event.type !== 'join') return;
    stream.attach(link);
    attachedStreams += 1;
  });
}

function sampleResidentSet(): void {
  peakBytes = Math.max(peakBytes, process.memoryUsage.rss());
}

const functions = {
  listen(): HostPort {
    const host = rdma?.address ?? '127.0.0.1';
    const listening = transport.listen({ host, port: 0 }, attach);
    if (!listening.ok) throw listening.error;
    return { host, port: listening.value.port };
  },

  async connect(address: HostPort) {
    const options = { localAddress: null, congestionControl, connectTimeoutMs: CONNECT_TIMEOUT_MS };
    for (let index = 0; index < shape.streams; index += 1) {
      attach(transport.dial({ address, ...options }));
    }
    const readyStreams = (): number => {
      const { streams, directStreams } = link.counters().rdma;
      return rdma ? (rdma.isZeroCopy ? directStreams : streams) : attachedStreams;
    };
    await until(() => readyStreams() === shape.streams, 'all streams are connected');
  },

  startMeters() {
    before = { cpuUs: processCpuUs(), residentBytes: process.memoryUsage.rss() };
    setInterval(sampleResidentSet, RESIDENT_SAMPLE_MS);
  },

  /** Resolves with the seconds that all passes took. */
  async send() {
    const startedMs = performance.now();
    await pages.send(link, (sentPasses) => sentPasses < shape.passes, rdma?.isZeroCopy);
    return (performance.now() - startedMs) / 1000;
  },

  report() {
    sampleResidentSet();
    return {
      cpuSeconds: (processCpuUs() - before.cpuUs) / 1e6,
      grownBytes: Math.max(0, peakBytes - before.residentBytes),
      receivedBytes: receiver?.counters().writtenBytes ?? 0,
      rdma: link.counters().rdma,
      digest: pages.digest(),
    };
  },
};
serve(functions);
