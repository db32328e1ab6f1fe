/**
 * One end of `bench transport`, in its own process: the real engine, a prefaulted region of random
 * pages, and the requested number of streams. It is controlled over the IPC channel of `fork`.
 */
import { createHash } from 'node:crypto';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
} from '../../src/native.ts';
import type {
  BulkKeys,
  BulkStream,
  CongestionControl,
  HostPort,
} from '../../src/ports/transport.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { assert } from '../../src/util/assert.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';

export interface EndPlan {
  readonly role: 'sender' | 'receiver';
  /** The receiver's address. The receiver itself gets port 0 and picks a port. */
  readonly address: HostPort;
  readonly streams: number;
  readonly chunkBytes: number;
  readonly regionBytes: number;
  readonly passes: number;
  readonly congestionControl: CongestionControl;
  /** The AES-GCM key size. 0 turns encryption off. */
  readonly keyBits: 0 | 128 | 256;
}

export type EndReport =
  | { readonly type: 'listening'; readonly port: number }
  | {
      readonly type: 'sent';
      readonly seconds: number;
      readonly cpuSeconds: number;
      /** The peak growth of the resident set since the streams were attached. */
      readonly grownBytes: number;
      readonly digest: string;
    }
  | {
      readonly type: 'allReceived';
      readonly bytes: number;
      readonly cpuSeconds: number;
      readonly grownBytes: number;
      readonly digest: string;
    };

/** Pages are digested under a key, as in a migration. */
const TRANSFER = { transferId: 1, epoch: 1, digestKey: '5a'.repeat(16) };
const WINDOW_BYTES = 64 * 2 ** 20;
/**
 * How many passes are queued at once, so that the link never idles while it waits for a pass's last
 * acknowledgement.
 */
const PASSES_AHEAD = 4;
const RESIDENT_SAMPLE_MS = 200;
const CONNECT_TIMEOUT_MS = 10_000;
/** The time-out is long, so that a slow link does not lose its streams. */
const UNREAD_TIMEOUT_MS = 30_000;

function runEnd(plan: EndPlan): void {
  const region = createRegion({ name: plan.role, sizeBytes: plan.regionBytes });
  fillRegionWithTestPages(region, plan.role === 'sender' ? 1 : 2, 0);
  const pageCount = plan.regionBytes / PAGE_BYTES;
  const transport = createNativeBulkTransport();
  const windowBytes = Math.max(WINDOW_BYTES, 4 * plan.chunkBytes);
  const { chunkBytes, congestionControl } = plan;
  const link = transport.openLink({ peer: 'bench', windowBytes, chunkBytes, keys: keysOf(plan) });
  const tuning = { congestionControl, chunkBytes };
  const refused = link.tune({ ...tuning, unreadTimeoutMs: UNREAD_TIMEOUT_MS });
  assert(refused === null, `the engine refuses its tuning: ${refused}`);
  let finished = false;
  const fail = (event: { readonly type: string; readonly error?: unknown }): void => {
    if (event.type !== 'failed' || finished) return;
    console.error(event.error);
    process.exit(1);
  };
  let cpuBefore = process.cpuUsage();
  const cpuSeconds = (): number => {
    const { user, system } = process.cpuUsage(cpuBefore);
    return (user + system) / 1e6;
  };
  const resident = new ResidentSet();
  const digest = (): string =>
    createHash('sha256')
      .update(digestPages(region, 0, pageCount))
      .digest('hex');

  if (plan.role === 'receiver') {
    const receiver = link.receivePages({ ...TRANSFER, region }, fail);
    const listening = transport.listen(plan.address, (stream) =>
      stream.subscribe((event) => {
        if (event.type !== 'join') return;
        stream.sendJoin(new Uint8Array([1]));
        stream.attach(link);
        resident.start();
      }),
    );
    if (!listening.ok) throw listening.error;
    cpuBefore = process.cpuUsage();
    report({ type: 'listening', port: listening.value.port });
    process.once('message', () => {
      finished = true;
      const usedCpuSeconds = cpuSeconds();
      const bytes = receiver.counters().writtenBytes;
      const grownBytes = resident.stop();
      report({
        type: 'allReceived',
        bytes,
        cpuSeconds: usedCpuSeconds,
        grownBytes,
        digest: digest(),
      });
      transport.close();
      process.disconnect();
    });
    return;
  }

  const pages = createPageSet(pageCount);
  pages.addAll();
  let sent = 0;
  let acked = 0;
  let startedAt = 0;
  const sendAhead = (): void => {
    for (; sent < plan.passes && sent < acked + PASSES_AHEAD; sent += 1) sender.send(pages);
  };
  const sender = link.sendPages({ ...TRANSFER, region }, (event) => {
    if (event.type === 'failed') return fail(event);
    acked += 1;
    if (acked < plan.passes) return sendAhead();
    const seconds = (performance.now() - startedAt) / 1000;
    const usedCpuSeconds = cpuSeconds();
    const grownBytes = resident.stop();
    finished = true;
    report({ type: 'sent', seconds, cpuSeconds: usedCpuSeconds, grownBytes, digest: digest() });
    transport.close();
    process.disconnect();
  });
  let attached = 0;
  const join = (stream: BulkStream): void =>
    stream.subscribe((event) => {
      if (event.type === 'challenge') {
        assert(event.congestionControl === plan.congestionControl, 'the kernel took our algorithm');
        stream.sendJoin(new Uint8Array([1]));
      } else if (event.type === 'join') {
        stream.attach(link);
        attached += 1;
        if (attached < plan.streams) return;
        cpuBefore = process.cpuUsage();
        resident.start();
        startedAt = performance.now();
        sendAhead();
      }
    });
  for (let index = 0; index < plan.streams; index += 1) {
    join(
      transport.dial({
        address: plan.address,
        localAddress: null,
        congestionControl: plan.congestionControl,
        connectTimeoutMs: CONNECT_TIMEOUT_MS,
      }),
    );
  }
}

/** Fixed benchmark keys, which stand in for the result of a handshake. */
function keysOf({ role, keyBits }: EndPlan): BulkKeys | null {
  if (keyBits === 0) return null;
  const [sendSecret, receiveSecret] = [1, 2].map((fill) => new Uint8Array(32).fill(fill));
  assert(sendSecret !== undefined && receiveSecret !== undefined, 'two secrets');
  return role === 'sender'
    ? { keyBits, sendSecret, receiveSecret }
    : { keyBits, sendSecret: receiveSecret, receiveSecret: sendSecret };
}

/** Samples the peak growth of this process's resident set. */
class ResidentSet {
  #startBytes: number | null = null;
  #peakBytes = 0;
  #timer: NodeJS.Timeout | null = null;

  start(): void {
    if (this.#startBytes !== null) return;
    this.#startBytes = process.memoryUsage.rss();
    this.#timer = setInterval(() => this.#samplePeakMemory(), RESIDENT_SAMPLE_MS);
  }

  stop(): number {
    this.#samplePeakMemory();
    if (this.#timer !== null) clearInterval(this.#timer);
    return Math.max(0, this.#peakBytes - (this.#startBytes ?? 0));
  }

  #samplePeakMemory(): void {
    this.#peakBytes = Math.max(this.#peakBytes, process.memoryUsage.rss());
  }
}

function report(message: EndReport): void {
  process.send?.(message);
}

const plan = process.argv[2];
assert(plan !== undefined, 'started by bench transport');
runEnd(JSON.parse(plan) as EndPlan);
