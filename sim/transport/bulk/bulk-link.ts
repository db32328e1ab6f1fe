/** Simulates the bulk link between one host and one peer. Models `native/engine/link.cc`. */
import { NO_RDMA_COUNTERS, type RdmaPolicy } from '../../../src/ports/rdma.ts';
import type {
  BulkKeys,
  BulkLink,
  BulkLinkCounters,
  BulkLinkLanes,
  BulkLinkOptions,
  BulkLinkTuning,
  BulkPathStats,
  BulkSettingsChangeProgress,
  ByteReceiveEvent,
  ByteReceiveOptions,
  ByteReceiver,
  ByteSendEvent,
  ByteSender,
  ByteSendOptions,
  CodecPolicy,
  EncoderCapacity,
  PageReceiveOptions,
  PageReceiver,
  PageSender,
  PageSendOptions,
  PipeListener,
  PipeOptions,
  PipeReader,
  PipeWriter,
  ReceiveEvent,
  SendEvent,
} from '../../../src/ports/transport.ts';
import { assert } from '../../../src/util/assert.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { SimRegion } from '../../hypervisor/memory.ts';
import type { SimHost } from '../../world/world.ts';
import { withoutDevice } from '../rdma-absent.ts';
import { ByteReceiving, ByteSending } from './byte-transfers.ts';
import type { SimContentCache } from './content-cache.ts';
import { type EncryptionObserver, SimLinkKeys } from './encryption.ts';
import { Inbound } from './inbound.ts';
import { type Carrier, isSame, LinkState, nameOf } from './link-state.ts';
import type { LocalSockets } from './local-socket.ts';
import { Outbound } from './outbound.ts';
import { PageReceiving } from './page-receiving.ts';
import { PageSending } from './page-sending.ts';
import { pipeReader, pipeWriter } from './pipes.ts';
import type { Receiving, TransferHost, TransferObserver } from './sending.ts';

const TRANSFERS_MAX = 64;
/** The chance that a delta's base page is corrupted at the receiver. */
const ROT_PERMYRIAD = 300;

/** The parts that a link shares with the other links of its host and world. */
export interface LinkContext {
  readonly sockets: LocalSockets;
  readonly observers: readonly TransferObserver[];
  readonly encryptionObserver: EncryptionObserver | null;
  /** A host's content cache; null for a host without a cache. */
  readonly caches: ((host: string) => SimContentCache | null) | null;
  /** The round-trip time that this host measures to a peer. */
  readonly rttUs: (peer: string) => number;
}

export class SimBulkLink implements BulkLink {
  readonly peer: string;
  readonly inbound: Inbound;
  readonly outbound: Outbound;
  readonly #state = new LinkState();
  readonly #host: SimHost;
  readonly #context: LinkContext;
  readonly #onSend: BulkLinkOptions['onSend'];
  readonly #transferHost: TransferHost;
  #sessions = 0;
  #sharesContent = false;
  #tunedUs = 0;
  /**
   * For each stream, the time from the last `tune` until a chunk built with the new settings was
   * acknowledged.
   */
  readonly #effective = new Map<number, number>();
  #rdma = NO_RDMA_COUNTERS;
  #lastByteReceiver: ByteReceiving | null = null;

  constructor(host: SimHost, options: BulkLinkOptions, context: LinkContext) {
    this.#host = host;
    this.#context = context;
    this.#onSend = options.onSend;
    this.peer = options.peer;
    this.inbound = new Inbound(host, this.#state);
    this.outbound = new Outbound(host, this.#state, context.encryptionObserver);
    const { windowBytes, chunkBytes, keys } = options;
    const { world } = host;
    const { observers, caches } = context;
    this.#state.keys = this.#keysOf(keys ?? null);
    this.#transferHost = {
      windowBytes,
      chunkBytes,
      observers,
      tuning: 0,
      codec: { kind: 'raw' },
      cache: caches?.(host.name) ?? null,
      guess: () => (this.#sharesContent ? caches?.(this.peer)?.contents() : null) ?? new Set(),
      rots: () => caches !== null && host.random('rot').chance(ROT_PERMYRIAD),
      sometimes: (label) => world.sometimes(label),
      acked: (stream, tuning) => this.#acked(stream, tuning),
      kick: () => this.outbound.kick(),
      ackChanged: (name) => this.inbound.reportAck(name),
      later: (run) => void host.after(0, 'bulk', run),
    };
  }

  // ---- the port -----------------------------------------------------------------------------------

  /** A simulated host has no RDMA device, so its streams fall back to TCP. */
  setRdma(policy: RdmaPolicy, why: string): void {
    this.#rdma = withoutDevice(policy, why);
  }

  setMaxBandwidth(bytesPerSec: number): void {
    this.outbound.setRate(bytesPerSec);
  }

  expedite(transferIds: readonly number[], bytes: number): void {
    for (const sender of this.outbound.senders)
      if (transferIds.includes(sender.name.transferId)) sender.expedite(bytes);
    this.outbound.kick();
  }

  /** The policy enables deltas and references by content. Compression is not simulated. */
  setCodecPolicy(policy: CodecPolicy): void {
    this.#transferHost.codec = policy;
  }

  codecPolicy(): CodecPolicy {
    return this.#transferHost.codec;
  }

  encoderCapacity(): EncoderCapacity {
    return { bytesPerSecPerCore: 400e6, idleCores: 2, threadsMax: 2 };
  }

  shareContent(): void {
    this.#sharesContent = true;
  }

  setKeys(keys: BulkKeys | null): boolean {
    const isOtherKind = (keys === null) !== (this.#state.keys === null);
    if (isOtherKind && this.outbound.senders.length + this.inbound.receivers.length > 0)
      return false;
    for (const stream of [...this.#state.streams]) stream.close();
    this.#state.keys = this.#keysOf(keys);
    return true;
  }

  get keys(): SimLinkKeys | null {
    return this.#state.keys;
  }

  #keysOf(keys: BulkKeys | null): SimLinkKeys | null {
    if (keys === null) return null;
    this.#sessions += 1;
    const { name, incarnation, world } = this.#host;
    world.sometimes('a link got the keys of a later session', this.#sessions > 1);
    const by = `${name}#${incarnation} to ${this.peer}, session ${this.#sessions}`;
    return new SimLinkKeys(by, keys, this.#context.encryptionObserver);
  }

  tune({ congestionControl, chunkBytes }: BulkLinkTuning): string | null {
    this.#transferHost.chunkBytes = chunkBytes;
    this.#transferHost.tuning += 1;
    this.#effective.clear();
    this.#tunedUs = this.#host.world.nowUs;
    this.inbound.stallUs = 0;
    for (const stream of this.#state.streams) stream.setCongestionControl(congestionControl);
    return null;
  }

  tuning(): BulkSettingsChangeProgress {
    return {
      chunkBytes: this.#transferHost.chunkBytes,
      streams: this.#state.streams.length,
      effectiveStreams: this.#state.streams.filter(({ id }) => this.#effective.has(id)).length,
      effectiveUs: Math.max(0, ...this.#effective.values()),
      stallUs: this.inbound.stallUs,
    };
  }

  /** The bottleneck is not simulated, so `busyUs` stays 0. */
  pathFacts(): BulkPathStats {
    const rttUs = this.#context.rttUs(this.peer);
    return {
      streams: this.#state.streams.length,
      rttUs,
      rttMinUs: rttUs,
      rttVarUs: 0,
      segmentsSent: 0,
      segmentsResent: 0,
      busyUs: 0,
      heldUs: 0,
      ackedBytes: this.#state.streams.reduce((sum, { ackedBytes }) => sum + ackedBytes, 0),
      idlePulls: this.outbound.idlePulls,
    };
  }

  counters(): BulkLinkCounters {
    const stagingBytes = this.outbound.senders.reduce((sum, sender) => sum + sender.stagedBytes, 0);
    const keyBits = this.#state.keys?.bits ?? 0;
    const streams = this.#state.streams.length;
    return { rdma: this.#rdma, ...this.#state.counts, keyBits, streams, stagingBytes };
  }

  lanes(): BulkLinkLanes {
    const lanes = this.#state.streams.map(({ id, ackedBytes, congestionControl }) => ({
      stream: id,
      ackedBytes,
      congestionControl,
    }));
    return { idlePulls: this.outbound.idlePulls, lanes };
  }

  sendPages(options: PageSendOptions, listener: (event: SendEvent) => void): PageSender {
    const { region } = options;
    assert(region instanceof SimRegion, 'a region of this simulation');
    this.#openSender();
    const sender = new PageSending(this.#transferHost, options, region, listener);
    this.outbound.senders.push(sender);
    return this.#removeOnClose(this.outbound.senders, sender);
  }

  receivePages(options: PageReceiveOptions, listener: (event: ReceiveEvent) => void): PageReceiver {
    const { region, digestKey } = options;
    assert(region instanceof SimRegion, 'a region of this simulation');
    this.#mayOpen(this.inbound.receivers.length);
    const receiver = new PageReceiving(
      this.#transferHost,
      nameOf(options),
      region,
      digestKey,
      listener,
    );
    return this.#opened(receiver);
  }

  sendBytes(options: ByteSendOptions, listener: (event: ByteSendEvent) => void): ByteSender {
    this.#openSender();
    const { listenPath } = options;
    assert(typeof listenPath === 'string', 'simulated connections have no descriptors');
    const stop = (): void => this.#context.sockets.unlisten(listenPath);
    const sender = new ByteSending(this.#transferHost, nameOf(options), listener, stop);
    this.#context.sockets.listen(listenPath, 'agent', (end) => sender.accepted(end));
    this.outbound.senders.push(sender);
    return this.#removeOnClose(this.outbound.senders, sender);
  }

  receiveBytes(
    options: ByteReceiveOptions,
    listener: (event: ByteReceiveEvent) => void,
  ): ByteReceiver {
    this.#mayOpen(this.inbound.receivers.length);
    const { connectPath } = options;
    assert(typeof connectPath === 'string', 'simulated connections have no descriptors');
    const local = this.#context.sockets.connect(connectPath, 'agent');
    if (local === null) {
      const message = `cannot open the local socket ${connectPath}`;
      throw new DwcpError('ERR_DWCP_NATIVE', message, { errno: 'ECONNREFUSED' });
    }
    const receiver = new ByteReceiving(this.#transferHost, nameOf(options), local, listener);
    const former = this.#lastByteReceiver;
    this.#lastByteReceiver = receiver;
    if (former !== null && isSame(former.name, receiver.name) && former.counters().wireBytes > 0) {
      const what = 'a new QEMU waits for a stream whose beginning went to a dead one';
      this.#host.world.violate('devices-left', what);
    }
    return this.#opened(receiver);
  }

  writePipe(options: PipeOptions): PipeWriter {
    this.#openSender();
    const [local, engines] = this.#context.sockets.pair('agent', 'agent');
    const host = this.#transferHost;
    const sender = new ByteSending(host, nameOf(options), failureForwarder(options), () => {});
    sender.accepted(engines);
    this.outbound.senders.push(sender);
    const transfer = this.#removeOnClose(this.outbound.senders, sender);
    return pipeWriter({ local, transfer, later: host.later });
  }

  readPipe(options: PipeOptions, onBytes: PipeListener): PipeReader {
    this.#mayOpen(this.inbound.receivers.length);
    const [local, engines] = this.#context.sockets.pair('agent', 'agent');
    const host = this.#transferHost;
    const receiver = new ByteReceiving(host, nameOf(options), engines, failureForwarder(options));
    return pipeReader({ local, transfer: this.#opened(receiver), later: host.later }, onBytes);
  }

  close(): void {
    if (this.#state.isClosed) return;
    this.#state.isClosed = true;
    for (const stream of [...this.#state.streams]) stream.close();
    const hint = `It is dialled again by itself; check the agent on ${this.peer} if this lasts.`;
    const message = `the link to ${this.peer} was lost`;
    const error = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', message, { hint });
    for (const sender of this.outbound.senders) sender.fail(error);
    for (const receiver of this.inbound.receivers) receiver.fail(error);
  }

  // ---- for streams --------------------------------------------------------------------------------

  attach(stream: Carrier): void {
    this.#state.streams.push(stream);
    this.inbound.attached(stream);
    this.outbound.kick();
  }

  streamGone(stream: Carrier): void {
    const index = this.#state.streams.indexOf(stream);
    if (index < 0) return;
    this.#state.streams.splice(index, 1);
    for (const sender of this.outbound.senders) sender.streamDown(stream.id);
    this.#host.after(0, 'bulk', () => this.outbound.kick());
  }

  #acked(stream: number, tuning: number): void {
    if (tuning !== this.#transferHost.tuning || this.#effective.has(stream)) return;
    this.#effective.set(stream, this.#host.world.nowUs - this.#tunedUs);
  }

  #openSender(): void {
    this.#mayOpen(this.outbound.senders.length);
    this.#onSend?.();
  }

  #mayOpen(open: number): void {
    if (this.#state.isClosed) throw new DwcpError('ERR_DWCP_CLOSED', 'the link was closed');
    if (open >= TRANSFERS_MAX) throw new DwcpError('ERR_DWCP_LIMIT', 'too many transfers');
  }

  #opened<R extends Receiving & { close(): void }>(receiver: R): R {
    this.inbound.receivers.push(receiver);
    // Announce our credit now, because the sender may send only one chunk until it knows the
    // credit.
    this.inbound.reportAck(receiver.name);
    return this.#removeOnClose(this.inbound.receivers, receiver);
  }

  #removeOnClose<T extends { close(): void }>(list: { close(): void }[], transfer: T): T {
    const close = transfer.close.bind(transfer);
    transfer.close = () => {
      const index = list.indexOf(transfer);
      if (index >= 0) list.splice(index, 1);
      close();
    };
    return transfer;
  }
}

function failureForwarder({
  onFailure,
}: PipeOptions): (event: ByteSendEvent | ByteReceiveEvent) => void {
  return (event) => event.type === 'failed' && onFailure(event.error);
}
