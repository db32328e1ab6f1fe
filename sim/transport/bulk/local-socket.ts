/**
 * Simulated Unix sockets between two processes of one host, with a bounded buffer in each
 * direction.
 */
import type { SimHost } from '../../world/world.ts';

export type LocalEvent =
  | { readonly type: 'readable' }
  | { readonly type: 'writable' }
  /** The other side has stopped writing. Unread bytes can still be read. */
  | { readonly type: 'ended' };

const BUFFER_BYTES = 256 * 1024;
const WAKE_US = 20;

/**
 * A host's sockets by path. Each end closes when its owning process, an agent or a guest, exits.
 */
export class LocalSockets {
  readonly #host: SimHost;
  readonly #listeners = new Map<string, Listener>();
  readonly #agents = new Set<LocalEnd>();

  constructor(host: SimHost) {
    this.#host = host;
    host.whenCrashed(() => this.#agentDied());
  }

  listen(path: string, by: Side, accept: (end: LocalEnd) => void): void {
    this.#listeners.set(path, { by, accept });
  }

  unlisten(path: string): void {
    this.#listeners.delete(path);
  }

  /** Returns null if nothing listens at `path`. */
  connect(path: string, by: Side): LocalEnd | null {
    const listener = this.#listeners.get(path);
    if (listener === undefined) return null;
    const [ours, theirs] = this.pair(by, listener.by);
    listener.accept(theirs);
    return ours;
  }

  pair(one: Side, other: Side): [LocalEnd, LocalEnd] {
    const [first, second] = [this.#end(one), this.#end(other)];
    first.pairWith(second);
    second.pairWith(first);
    return [first, second];
  }

  #end(side: Side): LocalEnd {
    const end = new LocalEnd(this.#host, side);
    if (side === 'agent') this.#agents.add(end);
    return end;
  }

  #agentDied(): void {
    for (const end of this.#agents) end.close();
    this.#agents.clear();
    for (const [path, { by }] of [...this.#listeners]) if (by === 'agent') this.unlisten(path);
  }
}

/** The process that owns an end. A paused agent's ends get no events. */
export type Side = 'agent' | 'guest';

interface Listener {
  readonly by: Side;
  readonly accept: (end: LocalEnd) => void;
}

export class LocalEnd {
  readonly #host: SimHost;
  readonly #side: Side;
  #peer: LocalEnd | null = null;
  readonly #unread: Uint8Array[] = [];
  #unreadBytes = 0;
  #listener: (event: LocalEvent) => void = () => {};
  #wakes = new Set<LocalEvent['type']>();
  #peerWrites = true;
  #closed = false;
  #ended = false;

  constructor(host: SimHost, side: Side) {
    this.#host = host;
    this.#side = side;
  }

  pairWith(peer: LocalEnd): void {
    this.#peer = peer;
  }

  /** Replaces the listener, because a new agent may take a guest over. */
  subscribe(listener: (event: LocalEvent) => void): void {
    this.#listener = listener;
    if (this.#unreadBytes > 0) this.#wake('readable');
    if (!this.#peerWrites) this.#wake('ended');
  }

  /** Returns the number of bytes accepted. */
  write(bytes: Uint8Array): number {
    const peer = this.#peer as LocalEnd;
    if (this.#closed || this.#ended || peer.#closed) return bytes.length;
    const taken = Math.min(bytes.length, BUFFER_BYTES - peer.#unreadBytes);
    if (taken <= 0) return 0;
    peer.#unread.push(bytes.slice(0, taken));
    peer.#unreadBytes += taken;
    peer.#wake('readable');
    return taken;
  }

  get freeBytes(): number {
    return BUFFER_BYTES - (this.#peer as LocalEnd).#unreadBytes;
  }

  read(max: number): Uint8Array {
    const parts: Uint8Array[] = [];
    let bytesRead = 0;
    while (bytesRead < max && this.#unread.length > 0) {
      const first = this.#unread[0] as Uint8Array;
      const part = first.subarray(0, max - bytesRead);
      parts.push(part);
      bytesRead += part.length;
      if (part.length === first.length) this.#unread.shift();
      else this.#unread[0] = first.subarray(part.length);
    }
    this.#unreadBytes -= bytesRead;
    if (bytesRead > 0) (this.#peer as LocalEnd).#wake('writable');
    return joined(parts, bytesRead);
  }

  get unreadBytes(): number {
    return this.#unreadBytes;
  }

  /** The peer has stopped writing. Unread bytes may remain. */
  get isAtEnd(): boolean {
    return !this.#peerWrites;
  }

  /** Shuts down writing. This end can still read. */
  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    const peer = this.#peer as LocalEnd;
    peer.#peerWrites = false;
    peer.#wake('ended');
  }

  close(): void {
    if (this.#closed) return;
    this.end();
    this.#closed = true;
    this.#unread.length = 0;
    this.#unreadBytes = 0;
  }

  /** Whether the other end is closed. */
  get isBroken(): boolean {
    return (this.#peer as LocalEnd).#closed;
  }

  #wake(type: LocalEvent['type']): void {
    if (this.#closed || this.#wakes.has(type)) return;
    this.#wakes.add(type);
    const { world, name } = this.#host;
    const wake = (): void => {
      this.#wakes.delete(type);
      if (!this.#closed) this.#listener({ type });
    };
    const owner = this.#side === 'agent' ? this.#host : null;
    world.schedule(world.nowUs + WAKE_US, 'local', name, type, wake, owner);
  }
}

export function joined(parts: readonly Uint8Array[], length: number): Uint8Array {
  if (parts.length === 1) return parts[0] as Uint8Array;
  const all = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}
