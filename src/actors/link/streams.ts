/**
 * The bulk streams of one link session. The host that dialled the control channel dials them, and
 * the other host accepts those that authenticate with the session key. With `streams: 'auto'` each
 * side tunes the stream count from its own send throughput. Only the dialling side can change the
 * count, so the other side sends it requests.
 */
import type { dwcp } from '#wire';
import type { BulkDialOptions, BulkLink, HostPort } from '../../ports/transport.ts';
import type { LinkAgreement } from '../../protocols/link/handshake.ts';
import { LaneMeter } from '../../protocols/link/lane-meter.ts';
import type { LinkSettings } from '../../protocols/link/mode-settings.ts';
import type { NetworkPath } from '../../protocols/link/network-path.ts';
import {
  StreamCountTuner,
  type StreamTunerEffect,
} from '../../protocols/link/stream-count-tuner.ts';
import {
  encodeJoinAccept,
  type JoinKey,
  verifyJoinRequest,
} from '../../protocols/link/stream-join.ts';
import { isWildcardAddress } from '../../util/input/address.ts';
import type { ActorRef } from '../host/system.ts';
import type { LinkContext, StreamJoin } from './messages.ts';
import type { LinksOptions, PeerOptions } from './options.ts';
import {
  acceptedStreamActor,
  dialledStreamActor,
  type StreamMessage,
  type StreamOptions,
} from './stream.ts';

export interface LinkStreamsOptions {
  readonly links: LinksOptions;
  readonly peer: PeerOptions;
  /** Numbers this connection to the peer, so that events from before a reconnect can be ignored. */
  readonly session: number;
  readonly key: JoinKey;
  readonly bulk: BulkLink;
  readonly agreement: LinkAgreement;
  /** Whether this side dials. */
  readonly isDialler: boolean;
  readonly settings: LinkSettings;
}

interface Lane {
  readonly ref: ActorRef<StreamMessage>;
  /** The stream's index, which is the same on both hosts. */
  readonly streamIndex: number;
  stream: number | null;
}

const CONNECT_TIMEOUT_MS = 5000;
const STREAMS_MAX = 512;
/** How long to stop probing for more streams after an extra one did not help. */
const STREAM_PROBE_COOL_DOWN_US = 30_000_000;

export class LinkStreams {
  readonly #options: LinkStreamsOptions;
  readonly #lanes = new Map<number, Lane>();
  #streamCountTuner: StreamCountTuner | null;
  #settings: LinkSettings;
  readonly #meter: LaneMeter;
  #path: NetworkPath | null = null;
  #lastLaneNumber = 0;
  /** Whether we have already warned that the kernel lacks the congestion control algorithm. */
  #hasWarnedOfCongestionControl = false;

  constructor(options: LinkStreamsOptions, nowUs: number) {
    this.#options = options;
    this.#meter = new LaneMeter(nowUs);
    this.#settings = options.settings;
    this.#streamCountTuner = streamCountTunerFor(options.settings);
  }

  /** Null until `usePath`. */
  get path(): NetworkPath | null {
    return this.#path;
  }

  /**
   * Opens the streams, or replaces them. Transfers continue on the new ones. The accepting side
   * leaves that to the peer, whose new streams may have arrived already.
   */
  usePath(path: NetworkPath, context: LinkContext): void {
    const { isDialler } = this.#options;
    this.#path = path;
    if (!isDialler && path.type !== 'none') return;
    this.stop(context);
    for (const lane of [...this.#lanes.keys()]) this.#forgetLane(lane);
    if (path.type === 'none') return;
    for (let index = 0; index < this.#settings.streams.start; index += 1)
      this.#dial(index, context);
  }

  /** Applies a new mode's settings: dials missing streams, and drops those above its maximum. */
  tune(settings: LinkSettings, context: LinkContext): void {
    this.#settings = settings;
    this.#streamCountTuner = streamCountTunerFor(settings);
    if (!this.#options.isDialler || this.#path?.type === 'none') return;
    const { start, max } = settings.streams;
    const reason = `the link is in mode ${settings.mode}`;
    while (this.#lanes.size < start) this.#addLane(reason, context);
    for (const lane of [...this.#lanes.keys()].slice(max)) this.#dropLane(lane, reason, context);
  }

  accept(join: StreamJoin, context: LinkContext): void {
    const { key, peer, isDialler } = this.#options;
    const { inbox, challenge, message } = join;
    const outcome = verifyJoinRequest(key, peer.id, challenge, message);
    if (!outcome.ok) return inbox.stream.close();
    const { nonce, streamIndex } = outcome.value;
    if (isDialler || this.#path?.type === 'none' || this.#lanes.size >= STREAMS_MAX)
      return inbox.stream.close();
    inbox.stream.sendJoin(encodeJoinAccept(key, challenge, nonce));
    const { congestionControl } = this.#settings;
    const options = { ...this.#commonStreamOptions(context), inbox, congestionControl };
    this.#registerLane(context.spawn(acceptedStreamActor(options)), streamIndex, context);
  }

  onStreamJoined(lane: number, stream: number, context: LinkContext): void {
    const known = this.#lanes.get(lane);
    if (known !== undefined) known.stream = stream;
    const requestedCongestionControl = this.#settings.congestionControl;
    const lanes = this.#options.bulk.lanes().lanes;
    const actualCongestionControl =
      lanes.find((each) => each.stream === stream)?.congestionControl ?? requestedCongestionControl;
    if (
      actualCongestionControl === requestedCongestionControl ||
      this.#hasWarnedOfCongestionControl
    )
      return;
    this.#hasWarnedOfCongestionControl = true;
    this.#log(
      `the kernel uses congestion control ${actualCongestionControl} instead of ${requestedCongestionControl}: run modprobe tcp_${requestedCongestionControl}`,
      context,
      'warn',
    );
  }

  onStreamGone(path: string): void {
    for (const [number, { ref }] of this.#lanes) {
      if (ref.path === path) this.#forgetLane(number);
    }
  }

  stop(context: LinkContext): void {
    for (const { ref } of this.#lanes.values()) context.stop(ref as ActorRef<never>);
  }

  /**
   * Measures throughput and adjusts the number of data connections (streams). Only the host that
   * dialled can change that number, so the other host returns requests to send to it.
   */
  tuneStreamCount(context: LinkContext): readonly dwcp.ILinkLaneWish[] {
    const nowUs = context.nowUs();
    const { sample, lostLanes } = this.#meter.sample(
      nowUs,
      this.#lanes,
      this.#options.bulk.lanes(),
    );
    // A lost stream normally raises an event. This catches a loss that was not signalled.
    for (const lane of lostLanes) this.#lanes.get(lane)?.ref.tell({ type: 'check' });
    if (this.#streamCountTuner === null || sample === null) return [];
    // On the accepting side, ask for no streams before the first has arrived. The peer opens the
    // initial streams by itself, so a request now would add one too many.
    if (!this.#options.isDialler && sample.lanes.length === 0) return [];
    const effects = this.#streamCountTuner.step({ nowUs, ...sample });
    if (!this.#options.isDialler) return effects.map((effect) => this.#toLaneRequest(effect));
    for (const effect of effects) {
      if (effect.type === 'addLane') this.#addLane(effect.reason, context);
      else this.#dropLane(effect.lane, effect.reason, context);
    }
    return [];
  }

  expectTraffic(nowUs: number): void {
    this.#meter.expectTraffic(nowUs);
  }

  get isIdle(): boolean {
    return this.#meter.isIdle;
  }

  /** Carries out the peer's request to add or drop a stream, within this host's limits. */
  applyLaneRequest(request: dwcp.LinkLaneWish, context: LinkContext): void {
    if (!this.#options.isDialler || this.#streamCountTuner === null) return;
    const reason = `${this.#options.peer.id}: ${request.reason}`;
    if (request.add) return this.#addLane(reason, context);
    const lane = [...this.#lanes].find(([, each]) => each.streamIndex === request.dropStreamIndex);
    if (lane !== undefined) this.#dropLane(lane[0], reason, context);
  }

  /**
   * Adds one data connection (stream) if the limit allows. Only the host that dialled can add one,
   * so the other host returns a request to send to it.
   */
  addStream(context: LinkContext): { request: dwcp.ILinkLaneWish | null; problem: string | null } {
    const { max } = this.#settings.streams;
    const count = this.#lanes.size;
    if (this.#streamCountTuner === null)
      return { request: null, problem: `the number of streams is fixed at ${max}` };
    if (count >= max)
      return { request: null, problem: `the link already has ${count} of at most ${max} streams` };
    const reason = 'one more stream: a migration is not converging';
    if (!this.#options.isDialler) return { request: { add: true, reason }, problem: null };
    this.#addLane(reason, context);
    return { request: null, problem: null };
  }

  #toLaneRequest(effect: StreamTunerEffect): dwcp.ILinkLaneWish {
    const { reason } = effect;
    if (effect.type === 'addLane') return { add: true, reason };
    return { dropStreamIndex: this.#lanes.get(effect.lane)?.streamIndex ?? 0, reason };
  }

  #addLane(reason: string, context: LinkContext): void {
    if (this.#path?.type === 'none' || this.#lanes.size >= this.#settings.streams.max) return;
    const usedStreamIndexes = new Set(
      [...this.#lanes.values()].map(({ streamIndex }) => streamIndex),
    );
    let index = 0;
    while (usedStreamIndexes.has(index)) index += 1;
    this.#dial(index, context);
    this.#log(reason, context);
  }

  #dropLane(lane: number, reason: string, context: LinkContext): void {
    const ref = this.#lanes.get(lane)?.ref;
    if (ref === undefined || this.#lanes.size <= 1) return;
    this.#forgetLane(lane);
    context.stop(ref as ActorRef<never>);
    this.#log(reason, context);
  }

  #forgetLane(lane: number): void {
    this.#lanes.delete(lane);
    this.#meter.forget(lane);
  }

  #log(reason: string, context: LinkContext, level = 'debug'): void {
    const { links, peer } = this.#options;
    const fields = { level, peer: peer.id, streams: this.#lanes.size };
    context.effect(() => links.log?.(fields, reason));
  }

  /** The peer's data port. */
  get peerAddress(): HostPort {
    const { peer, agreement } = this.#options;
    const { host, port } =
      this.#path?.type === 'migration' ? this.#path.peer : agreement.peerAddresses.bulk;
    // If the peer listens on a wildcard address, dial the address of its control channel.
    return { host: isWildcardAddress(host) ? peer.address.host : host, port };
  }

  #dialOptions(): BulkDialOptions {
    return {
      address: this.peerAddress,
      localAddress: this.#path?.type === 'migration' ? this.#path.own.host : null,
      congestionControl: this.#settings.congestionControl,
      connectTimeoutMs: CONNECT_TIMEOUT_MS,
    };
  }

  #dial(streamIndex: number, context: LinkContext): void {
    const { links, peer, key } = this.#options;
    const options = dialledStreamActor({
      ...this.#commonStreamOptions(context),
      bulk: links.bulk,
      dial: this.#dialOptions(),
      nodeId: links.nodeId,
      streamIndex,
      key,
      random: links.random.stream(`stream-${peer.id}-${streamIndex}`),
      randomBytes: (count) => links.random.bytes(count),
    });
    this.#registerLane(context.spawn(options), streamIndex, context);
  }

  #commonStreamOptions(context: LinkContext): StreamOptions {
    const { links, peer, session, bulk } = this.#options;
    this.#lastLaneNumber += 1;
    const lane = this.#lastLaneNumber;
    const name = `stream-${session}-${lane}`;
    return {
      name,
      peer: peer.id,
      link: bulk,
      onJoined: (stream): void => {
        context.self.tell({ type: 'joined', session, lane, stream });
      },
      onConnectFailed: (error): void => {
        context.self.tell({ type: 'streamTrouble', session, error });
      },
      onLost: ({ code, errno, message }): void => {
        links.log?.(
          { peer: peer.id, stream: name, code, errno },
          `a data connection ended: ${message}`,
        );
      },
    };
  }

  #registerLane(ref: ActorRef<StreamMessage>, streamIndex: number, context: LinkContext): void {
    const { session } = this.#options;
    this.#lanes.set(this.#lastLaneNumber, { ref, streamIndex, stream: null });
    context.watch(ref, (termination) => ({ type: 'streamGone', session, gone: termination }));
  }
}

function streamCountTunerFor({ streams: { min, max } }: LinkSettings): StreamCountTuner | null {
  if (min === max) return null;
  return new StreamCountTuner({
    streamsMin: min,
    streamsMax: max,
    coolDownUs: STREAM_PROBE_COOL_DOWN_US,
  });
}
