/**
 * Implements `BulkTransport` on one native engine, and dispatches the engine's events by handle.
 */
import { availableParallelism } from 'node:os';
import { type EngineEvent, type NativeContentCache, NativeEngine } from '../native.ts';
import type { ContentCacheCounters } from '../ports/content-cache.ts';
import type {
  BulkDialOptions,
  BulkLink,
  BulkLinkOptions,
  BulkStream,
  BulkStreamEvent,
  BulkTransport,
  CongestionControl,
  HostPort,
  RefusedConnections,
  TcpInfo,
} from '../ports/transport.ts';
import { assert, assertSafeInteger } from '../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../util/errors.ts';
import { formatAddress } from '../util/input/address.ts';
import { lastResolvedAddressOf } from './host-names.ts';
import { engineEventError } from './native-errors.ts';
import { checkChunkBytes, type Listener, NativeBulkLink } from './native-link.ts';
import { createNativePageSharing } from './native-page-sharing.ts';
import { createNativeSharedStorage } from './native-storage.ts';
import { listenHint } from './socket-errors.ts';

const JOIN_MESSAGE_BYTES_MAX = 256;
const THREADS_MAX = 64;
const SMALL_HOST_IO_THREADS_MAX = 4;
/** A thread encrypts or stores about 1 GB/s, so these fill 100 Gbit/s. */
const LARGE_HOST_IO_THREADS_MAX = 16;

/** The default limit on I/O threads, and on encoding threads. A large host keeps half its cores for VMs. */
export function defaultThreadLimit(cores: number): number {
  const cappedHalfOfCores = Math.min(Math.floor(cores / 2), LARGE_HOST_IO_THREADS_MAX);
  return Math.max(cappedHalfOfCores, Math.min(cores, SMALL_HOST_IO_THREADS_MAX));
}

export interface NativeBulkOptions {
  /** The most I/O threads, and the most encoding threads. They start when they are needed. */
  readonly threads?: number | 'auto' | undefined;
  /** A cache of previously migrated pages, for deduplication. The transport closes it. */
  readonly contentCache?: NativeContentCache | null;
  /** Whether links have `storage`; default true. */
  readonly diskReferences?: boolean | undefined;
  /** Whether links have `pageSharing`; default true. */
  readonly sharePages?: boolean | undefined;
}

export function createNativeBulkTransport(options: NativeBulkOptions = {}): BulkTransport {
  const { threads: requestedThreads = 'auto' } = options;
  const threads =
    requestedThreads === 'auto' ? defaultThreadLimit(availableParallelism()) : requestedThreads;
  assert(
    Number.isInteger(threads) && threads >= 1 && threads <= THREADS_MAX,
    `threads must be 1 to ${THREADS_MAX}, got ${threads}`,
  );
  return new NativeBulkTransport(threads, options);
}

class NativeBulkTransport implements BulkTransport {
  readonly #engine: NativeEngine;
  readonly #threads: number;
  readonly #streams = new Map<number, NativeBulkStream>();
  readonly #transferListeners = new Map<number, Listener<EngineEvent>>();
  readonly #cache: NativeContentCache | null;
  readonly #canUseDiskReferences: boolean;
  readonly #canSharePages: boolean;
  #onStream: Listener<BulkStream> = () => {};
  #onRefused: Listener<RefusedConnections> = () => {};
  #isClosed = false;

  constructor(threads: number, options: NativeBulkOptions) {
    this.#threads = threads;
    this.#cache = options.contentCache ?? null;
    this.#canUseDiskReferences = options.diskReferences ?? true;
    this.#canSharePages = options.sharePages ?? true;
    const onEvents = (events: readonly EngineEvent[]): void => {
      for (const event of events) this.#dispatchSafely(event);
    };
    this.#engine = new NativeEngine(onEvents, threads, threads);
  }

  listen(
    address: HostPort,
    onStream: Listener<BulkStream>,
    onRefused: Listener<RefusedConnections> = () => {},
  ): Outcome<{ readonly port: number }> {
    const port = this.#engine.listen(address.host, address.port);
    if (typeof port === 'string') {
      return failed(
        new DwcpError('ERR_DWCP_LISTEN', `cannot listen on ${formatAddress(address)}`, {
          hint: listenHint(port),
          errno: port,
        }),
      );
    }
    this.#onStream = onStream;
    this.#onRefused = onRefused;
    return succeeded({ port });
  }

  dial(options: BulkDialOptions): BulkStream {
    const { host, port } = options.address;
    const where = formatAddress(options.address);
    const id = this.#engine.dial(
      lastResolvedAddressOf(host),
      port,
      options.localAddress ?? '',
      options.congestionControl,
      options.connectTimeoutMs,
    );
    const stream = new NativeBulkStream(this.#engine, typeof id === 'number' ? id : -1, where);
    if (typeof id === 'number') {
      this.#streams.set(id, stream);
    } else {
      const error = new DwcpError(
        'ERR_DWCP_PEER_UNREACHABLE',
        `cannot open a data connection for migrations to ${where}`,
        {
          errno: id,
          hint: 'Check that the agent there runs and that no firewall blocks this port.',
        },
      );
      setImmediate(() => stream.deliver({ type: 'closed', error }));
    }
    return stream;
  }

  openLink(options: BulkLinkOptions): BulkLink {
    checkChunkBytes(options.chunkBytes);
    assertSafeInteger(options.windowBytes, 'windowBytes');
    const { windowBytes, chunkBytes } = options;
    const id = this.#engine.openLink(windowBytes, chunkBytes);
    const link = new NativeBulkLink(
      this.#engine,
      this.#transferListeners,
      this.#cache,
      id,
      options,
      this.#threads,
    );
    if (this.#canUseDiskReferences) link.storage = createNativeSharedStorage(this.#engine, id);
    if (this.#canSharePages) link.pageSharing = createNativePageSharing(this.#engine, id);
    if (options.keys) link.setKeys(options.keys);
    return link;
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#engine.close();
    this.#cache?.close();
  }

  contentCache(): ContentCacheCounters | null {
    return this.#cache?.counters() ?? null;
  }

  lockHeldMs(): number {
    return this.#engine.lockHeldMs();
  }

  /** A listener's exception is rethrown later, so that the other listeners still get their events. */
  #dispatchSafely(event: EngineEvent): void {
    try {
      this.#dispatch(event);
    } catch (error) {
      setImmediate(() => {
        throw error;
      });
    }
  }

  #dispatch(event: EngineEvent): void {
    switch (event.type) {
      case 'accepted': {
        const stream = new NativeBulkStream(this.#engine, event.id, event.message);
        this.#streams.set(event.id, stream);
        this.#onStream(stream);
        return;
      }
      case 'refused':
        this.#onRefused({ count: event.id, error: engineEventError(event) });
        return;
      case 'challenge':
        this.#streams.get(event.id)?.deliver({
          type: 'challenge',
          challenge: event.challenge,
          congestionControl: event.message,
        });
        return;
      case 'join':
        this.#streams
          .get(event.id)
          ?.deliver({ type: 'join', message: event.bytes, challenge: event.challenge });
        return;
      case 'closed': {
        const stream = this.#streams.get(event.id);
        this.#streams.delete(event.id);
        stream?.deliver({
          type: 'closed',
          error: event.code === '' ? null : engineEventError(event),
        });
        return;
      }
      default:
        this.#transferListeners.get(event.id)?.(event);
    }
  }
}

class NativeBulkStream implements BulkStream {
  readonly id: number;
  readonly remote: string;
  readonly #engine: NativeEngine;
  #listener: Listener<BulkStreamEvent> | null = null;
  readonly #bufferedEvents: BulkStreamEvent[] = [];

  constructor(engine: NativeEngine, id: number, remote: string) {
    this.#engine = engine;
    this.id = id;
    this.remote = remote;
  }

  subscribe(listener: Listener<BulkStreamEvent>): void {
    assert(this.#listener === null, 'a bulk stream has one listener');
    this.#listener = listener;
    for (const event of this.#bufferedEvents.splice(0)) listener(event);
  }

  /**
   * Buffers events until there is a listener. At most three can arrive that early: challenge, join
   * and closed.
   */
  deliver(event: BulkStreamEvent): void {
    if (this.#listener === null) this.#bufferedEvents.push(event);
    else this.#listener(event);
  }

  sendJoin(message: Uint8Array): void {
    assert(
      message.length <= JOIN_MESSAGE_BYTES_MAX,
      `a join message has at most ${JOIN_MESSAGE_BYTES_MAX} bytes`,
    );
    this.#engine.sendJoin(this.id, message);
  }

  setCongestionControl(name: CongestionControl): void {
    this.#engine.setCongestion(this.id, name);
  }

  attach(link: BulkLink): void {
    assert(link instanceof NativeBulkLink, 'a native stream attaches to a native link');
    this.#engine.attach(this.id, link.id);
  }

  info(): TcpInfo | null {
    return this.#engine.streamInfo(this.id);
  }

  close(): void {
    this.#engine.closeStream(this.id);
  }
}
