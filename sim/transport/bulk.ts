/** Bulk streams over simulated connections: connecting, joining, carrying chunks, breaking. */
import type {
  BulkDialOptions,
  BulkLink,
  BulkStream,
  BulkStreamEvent,
  BulkTransport,
  CongestionControl,
  TcpInfo,
} from '../../src/ports/transport.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import type { SimHost } from '../world/world.ts';
import { type LinkContext, SimBulkLink } from './bulk/bulk-link.ts';
import {
  ENCRYPTION_OVERHEAD_BYTES,
  type EncryptionStamp,
  type SimLinkKeys,
} from './bulk/encryption.ts';
import { type ChunkName, damaged, tagOfFrame } from './bulk/frame.ts';
import type { Carrier } from './bulk/link-state.ts';
import type { Ack } from './bulk/sending.ts';
import type { SimTcp } from './tcp.ts';
import type { TcpEnd, TcpEvent } from './tcp-end.ts';

const CHALLENGE_BYTES = 16;
const MAX_JOIN_BYTES = 256;
const SMALL_FRAME_BYTES = 64;
/** A stream stops pulling chunks while this many bytes are unacknowledged. */
const SOCKET_BUFFER_BYTES = 256 * 1024;

type Frame =
  | { readonly type: 'challenge'; readonly challenge: Uint8Array }
  | { readonly type: 'join'; readonly message: Uint8Array }
  | LinkFrame;

/** `encryption` is null on a link without keys. */
type LinkFrame = { readonly encryption: EncryptionStamp | null } & (
  | { readonly type: 'chunk'; readonly bytes: Uint8Array }
  | SmallFrame
);

type SmallFrame =
  | { readonly type: 'ack'; readonly name: ChunkName; readonly ack: Ack }
  | { readonly type: 'reset'; readonly name: ChunkName }
  | {
      readonly type: 'refused';
      readonly name: ChunkName;
      readonly first: number;
      readonly pages: readonly number[];
    }
  | { readonly type: 'heard'; readonly name: ChunkName; readonly refusals: number };

export interface SimBulkOptions
  extends Pick<LinkContext, 'sockets'>,
    Partial<Omit<LinkContext, 'sockets'>> {
  readonly tcp: SimTcp;
  readonly host: SimHost;
}

const RTT_US = 1_000;

export function simBulk(given: SimBulkOptions): BulkTransport {
  const { tcp, host, sockets, observers = [], encryptionObserver = null, caches = null } = given;
  const { rttUs = () => RTT_US } = given;
  const context: LinkContext = { sockets, observers, encryptionObserver, caches, rttUs };
  const streams = new Set<SimBulkStream>();
  const bound: number[] = [];
  let count = 0;
  const add = (remote: string, congestionControl: CongestionControl): SimBulkStream => {
    count += 1;
    const stream = new SimBulkStream(host, count, remote, congestionControl);
    streams.add(stream);
    return stream;
  };
  return {
    listen: (address, onStream) => {
      const accept = (end: TcpEnd): void => {
        const stream = add('dialler', 'cubic');
        const chance = host.random('challenge');
        const challenge = Uint8Array.from({ length: CHALLENGE_BYTES }, () => chance.below(256));
        stream.accepted(end, challenge);
        onStream(stream);
      };
      const port = tcp.listen(host, address.port, accept, address.host);
      if (port === null) {
        const where = `${address.host}:${address.port}`;
        return failed(new DwcpError('ERR_DWCP_LISTEN', `${where} is taken`));
      }
      bound.push(port);
      return succeeded({ port });
    },
    dial: (options) => {
      const { address, congestionControl } = options;
      const stream = add(`${address.host}:${address.port}`, congestionControl);
      stream.dial(tcp, options);
      return stream;
    },
    openLink: (options) => new SimBulkLink(host, options, context),
    contentCache: () => caches?.(host.name)?.counters() ?? null,
    close: () => {
      for (const port of bound) tcp.unlisten(host, port);
      for (const stream of streams) stream.close();
      streams.clear();
    },
  };
}

class SimBulkStream implements BulkStream, Carrier {
  readonly id: number;
  readonly remote: string;
  ackedBytes = 0;
  congestionControl: CongestionControl;
  readonly #host: SimHost;
  #end: TcpEnd | null = null;
  #cancelDial: () => void = () => {};
  #challenge: Uint8Array = new Uint8Array(0);
  #isDialler = false;
  #listener: ((event: BulkStreamEvent) => void) | null = null;
  readonly #early: BulkStreamEvent[] = [];
  #link: SimBulkLink | null = null;
  /** The keys of the session that this stream joined. */
  #keys: SimLinkKeys | null = null;
  /** Frames that arrived between the join and the attachment, as the kernel would buffer them. */
  readonly #unread: TcpEvent[] = [];
  #isClosed = false;
  #bytesSent = 0;

  constructor(host: SimHost, id: number, remote: string, congestionControl: CongestionControl) {
    this.#host = host;
    this.id = id;
    this.remote = remote;
    this.congestionControl = congestionControl;
  }

  dial(tcp: SimTcp, options: BulkDialOptions): void {
    this.#isDialler = true;
    const { clock } = this.#host;
    const timeout = clock.setTimer(clock.nowUs() + options.connectTimeoutMs * 1000, () => {
      this.#finish(this.#unreachable('ETIMEDOUT'));
    });
    const cancel = tcp.dial(this.#host, options.address, (end) => {
      timeout.cancel();
      if (end === null) return this.#finish(this.#unreachable('ECONNREFUSED'));
      this.#end = end;
      end.hasKeepalive = true;
      end.subscribe((event) => this.#onTcpEvent(event));
    });
    this.#cancelDial = () => {
      timeout.cancel();
      cancel();
    };
  }

  accepted(end: TcpEnd, challenge: Uint8Array): void {
    this.#end = end;
    end.hasKeepalive = true;
    this.#challenge = challenge;
    this.#send({ type: 'challenge', challenge }, SMALL_FRAME_BYTES, challenge);
    end.subscribe((event) => this.#onTcpEvent(event));
  }

  // ---- the port -----------------------------------------------------------------------------------

  subscribe(listener: (event: BulkStreamEvent) => void): void {
    assert(this.#listener === null, 'a stream is subscribed once');
    this.#listener = listener;
    for (const event of this.#early.splice(0)) this.#later(() => listener(event));
  }

  sendJoin(message: Uint8Array): void {
    assert(message.length <= MAX_JOIN_BYTES, 'a join of at most 256 bytes');
    assert(this.#link === null, 'a join before the attachment');
    this.#send({ type: 'join', message }, SMALL_FRAME_BYTES + message.length, message);
  }

  setCongestionControl(name: CongestionControl): void {
    this.congestionControl = name;
  }

  attach(link: BulkLink): void {
    assert(link instanceof SimBulkLink, 'a link of this simulation');
    if (this.#isClosed) return;
    this.#link = link;
    this.#keys = link.keys;
    link.attach(this);
    this.#later(() => {
      for (const event of this.#unread.splice(0)) this.#onTcpEvent(event);
    });
  }

  info(): TcpInfo | null {
    return this.#isClosed ? null : { bytesSent: this.#bytesSent };
  }

  close(): void {
    if (this.#isClosed) return;
    this.#end?.abort();
    this.#finish(null);
  }

  // ---- the link -----------------------------------------------------------------------------------

  get mayWrite(): boolean {
    return !this.#isClosed && (this.#end?.unackedBytes ?? 0) < SOCKET_BUFFER_BYTES;
  }

  sendChunk(bytes: Uint8Array, stamp: EncryptionStamp | null): void {
    const length = bytes.length + (stamp === null ? 0 : ENCRYPTION_OVERHEAD_BYTES);
    this.#send({ type: 'chunk', bytes, encryption: stamp }, length, tagOfFrame(bytes));
    this.ackedBytes += bytes.length;
  }

  sendAck(name: ChunkName, ack: Ack): void {
    this.#sendSmall({ type: 'ack', name, ack }, ack.cumulative);
  }

  sendReset(name: ChunkName): void {
    this.#sendSmall({ type: 'reset', name }, 'reset');
  }

  sendRefused(name: ChunkName, first: number, pages: readonly number[]): void {
    this.#sendSmall({ type: 'refused', name, first, pages }, first);
  }

  sendRefusalsAck(name: ChunkName, refusals: number): void {
    this.#sendSmall({ type: 'heard', name, refusals }, refusals);
  }

  inject(bytes: Uint8Array, stamp: EncryptionStamp): void {
    if (!this.#isClosed) this.#onLinkFrame({ type: 'chunk', bytes, encryption: stamp }, false);
  }

  fail(code: 'ERR_DWCP_PROTOCOL' | 'ERR_DWCP_CORRUPT', message: string): void {
    this.#host.world.sometimes('a bulk stream carried damage');
    this.#end?.abort();
    this.#finish(new DwcpError(code, `${message} on bulk stream ${this.remote}`));
  }

  // -------------------------------------------------------------------------------------------------

  #send(frame: Frame, bytes: number, trace: unknown): void {
    if (this.#isClosed || this.#end === null) return;
    this.#bytesSent += bytes;
    this.#end.send(frame, bytes, trace);
  }

  /** Sends a frame other than a chunk. It is encrypted with a fresh nonce every time. */
  #sendSmall(frame: SmallFrame, trace: string | number): void {
    if (this.#isClosed || this.#end === null) return;
    const stamp = this.#keys?.encryptor.encryptSmall(SMALL_FRAME_BYTES) ?? null;
    const bytes = SMALL_FRAME_BYTES + (stamp === null ? 0 : ENCRYPTION_OVERHEAD_BYTES);
    this.#send({ ...frame, encryption: stamp }, bytes, trace);
  }

  #onTcpEvent(event: TcpEvent): void {
    if (this.#isClosed) return;
    if (event.type === 'writable') return this.#link?.outbound.kick();
    const waits = this.#unread.length > 0 && this.#link === null;
    if (event.type === 'data' && (waits || this.#isBeforeAttach(event.data as Frame))) {
      this.#unread.push(event);
      return;
    }
    if (event.type === 'ended' || event.type === 'broken') {
      const errno = event.type === 'ended' ? 'ECONNRESET' : event.errno;
      this.#end?.abort();
      const message = `the peer closed bulk stream ${this.remote}`;
      return this.#finish(new DwcpError('ERR_DWCP_PEER_UNREACHABLE', message, { errno }));
    }
    this.#onFrame(event.data as Frame, event.damaged);
  }

  #isBeforeAttach(frame: Frame): boolean {
    return frame.type !== 'challenge' && frame.type !== 'join' && this.#link === null;
  }

  #onFrame(frame: Frame, isDamaged: boolean): void {
    if (frame.type !== 'challenge' && frame.type !== 'join') {
      return this.#onLinkFrame(frame, isDamaged);
    }
    if (isDamaged) return this.fail('ERR_DWCP_CORRUPT', 'a frame failed its checksum');
    if (frame.type === 'join') {
      return this.#emit({ type: 'join', message: frame.message, challenge: this.#challenge });
    }
    this.#challenge = frame.challenge;
    this.#emit({
      type: 'challenge',
      challenge: frame.challenge,
      congestionControl: this.congestionControl,
    });
  }

  #onLinkFrame(frame: LinkFrame, isDamaged: boolean): void {
    const link = this.#link;
    if (link === null) return;
    const { encryption } = frame;
    const keys = this.#keys;
    if ((encryption === null) !== (keys === null)) {
      return this.fail('ERR_DWCP_PROTOCOL', 'a frame is sealed where none is, or the other way');
    }
    if (encryption !== null && (isDamaged || keys?.opener.opens(encryption) !== true)) {
      return link.inbound.forged(this);
    }
    if (frame.type === 'chunk') {
      const { bytes } = frame;
      if (!isDamaged) return link.inbound.onChunk(this, bytes, encryption);
      const bit = this.#host.random('damage').below(bytes.length * 8);
      return link.inbound.onChunk(this, damaged(bytes, bit), encryption);
    }
    if (isDamaged) return this.fail('ERR_DWCP_CORRUPT', 'a frame failed its checksum');
    if (encryption !== null && keys?.opener.mark(encryption) !== true)
      return link.inbound.replayed(this);
    this.#onSmall(link, frame);
    // An eavesdropper can replay the frame.
    if (encryption !== null && this.#host.world.buggify('an answer is replayed')) {
      this.#onLinkFrame(frame, false);
    }
  }

  #onSmall(link: SimBulkLink, frame: SmallFrame): void {
    switch (frame.type) {
      case 'ack':
        return link.outbound.onAck(this, frame.name, frame.ack);
      case 'reset':
        return link.outbound.onReset(frame.name);
      case 'refused':
        return link.outbound.onRefused(this, frame.name, frame.first, frame.pages);
      case 'heard':
        return link.inbound.onRefusalsAcked(this, frame.name, frame.refusals);
    }
  }

  #finish(error: DwcpError | null): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#cancelDial();
    const link = this.#link;
    this.#link = null;
    link?.streamGone(this);
    this.#later(() => this.#deliver({ type: 'closed', error }));
  }

  #emit(event: BulkStreamEvent): void {
    this.#deliver(event);
  }

  #deliver(event: BulkStreamEvent): void {
    if (this.#listener === null) this.#early.push(event);
    else this.#listener(event);
  }

  #later(run: () => void): void {
    this.#host.after(0, 'bulk', run);
  }

  #unreachable(errno: string): DwcpError {
    const who = this.#isDialler ? 'cannot open a data connection for migrations to' : 'lost';
    return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `${who} ${this.remote}`, { errno });
  }
}
