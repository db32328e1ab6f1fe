/**
 * Streams the web UI's state as Server-Sent Events. Each client gets a snapshot, then up to four
 * patches a second. A slow client skips patches and gets a new snapshot instead, so no queue builds
 * up. Events are shared buffers, because a socket would copy a string for each client.
 */
import type { ServerResponse } from 'node:http';
import type { Documents } from './views.ts';

const TICK_MS = 250;
const ALIVE_EVERY_TICKS = 8;
const KEEPALIVE_EVENT = Buffer.from('event: alive\ndata: {}\n\n');
const RETRY = Buffer.from('retry: 1000\n\n');
const PATCHES_KEPT = { count: 1000, bytes: 256 * 1024 };
export const READERS_MAX = 32;

interface Patch {
  readonly revision: number;
  readonly event: Buffer;
}

export class LiveFeed {
  /** Identifies this process in event ids, because revisions restart with each process. */
  readonly #bootId: string = `${Date.now().toString(36)}${process.pid.toString(36)}`;
  readonly #read: () => Documents;
  /** The connected clients. One that is behind gets no events until its socket drains. */
  readonly #readers = new Map<ServerResponse, { isBehind: boolean }>();
  readonly #texts = new Map<string, string>();
  readonly #patches: Patch[] = [];
  /** The document names in display order, which snapshots preserve. */
  #order: readonly string[] = [];
  #patchBytes = 0;
  /** The snapshot of the current revision, built on first use. */
  #whole: Buffer | null = null;
  #revision = 0;
  #ticks = 0;
  #timer: NodeJS.Timeout | null = null;

  constructor(read: () => Documents) {
    this.#read = read;
  }

  /** False when there are too many readers. `lastId` is a reconnecting browser's `Last-Event-ID`. */
  connect(response: ServerResponse, lastId: string | undefined): boolean {
    if (this.#readers.size >= READERS_MAX) return false;
    response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
    this.#broadcast(this.#buildPatchEvent());
    this.#readers.set(response, { isBehind: false });
    response.once('close', () => this.#leave(response));
    this.#send(response, this.#missedSince(lastId) ?? this.#snapshot());
    this.#timer ??= setInterval(() => this.#tick(), TICK_MS).unref();
    return true;
  }

  close(): void {
    for (const response of this.#readers.keys()) response.end();
    this.#stop();
  }

  #leave(response: ServerResponse): void {
    this.#readers.delete(response);
    if (this.#readers.size === 0) this.#stop();
  }

  #stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  #tick(): void {
    if ([...this.#readers.values()].every(({ isBehind }) => isBehind)) return;
    this.#ticks += 1;
    const patch = this.#buildPatchEvent();
    const isDue = this.#ticks % ALIVE_EVERY_TICKS === 0;
    this.#broadcast(patch ?? (isDue ? KEEPALIVE_EVENT : null));
  }

  #broadcast(event: Buffer | null): void {
    if (event === null) return;
    for (const [response, reader] of this.#readers) {
      if (!reader.isBehind) this.#send(response, event);
    }
  }

  /** A patch event with the changes since the last call. Null when nothing changed. */
  #buildPatchEvent(): Buffer | null {
    const documents = this.#read();
    const changes: [string, string][] = [];
    for (const [name, document] of documents) {
      const text = JSON.stringify(document);
      if (this.#texts.get(name) === text) continue;
      this.#texts.set(name, text);
      changes.push([name, text]);
    }
    for (const name of this.#texts.keys()) {
      if (documents.has(name)) continue;
      this.#texts.delete(name);
      changes.push([name, 'null']);
    }
    if (changes.length === 0) return null;
    this.#revision += 1;
    this.#order = [...documents.keys()];
    this.#whole = null;
    const event = this.#event('patch', changes);
    this.#keep(event);
    return event;
  }

  #keep(event: Buffer): void {
    this.#patches.push({ revision: this.#revision, event });
    this.#patchBytes += event.length;
    while (this.#patches.length > PATCHES_KEPT.count || this.#patchBytes > PATCHES_KEPT.bytes) {
      this.#patchBytes -= this.#patches.shift()?.event.length ?? 0;
    }
  }

  #snapshot(): Buffer {
    this.#whole ??= this.#event(
      'snapshot',
      this.#order.map((name) => [name, this.#texts.get(name) ?? 'null']),
    );
    return this.#whole;
  }

  #event(type: string, entries: readonly (readonly [string, string])[]): Buffer {
    const data = entries.map(([name, text]) => `${JSON.stringify(name)}:${text}`).join();
    return Buffer.from(
      `id: ${this.#bootId}-${this.#revision}\nevent: ${type}\ndata: {${data}}\n\n`,
    );
  }

  /**
   * The patches that a reconnecting client missed. Null if some were already discarded, or if
   * `lastId` comes from an earlier agent process.
   */
  #missedSince(lastId: string | undefined): Buffer | null {
    const [boot, revision] = (lastId ?? '').split('-');
    if (boot !== this.#bootId || !/^\d+$/.test(revision ?? '')) return null;
    const missed = this.#patches.filter((patch) => patch.revision > Number(revision));
    const isWhole = missed.length === this.#revision - Number(revision);
    return isWhole ? Buffer.concat([RETRY, ...missed.map(({ event }) => event)]) : null;
  }

  #send(response: ServerResponse, event: Buffer): void {
    if (response.write(event)) return;
    const reader = this.#readers.get(response);
    if (reader === undefined) return;
    reader.isBehind = true;
    const sentRevision = this.#revision;
    response.once('drain', () => {
      reader.isBehind = false;
      // The client skipped updates while its socket was full, so send it a snapshot, but only if
      // the state changed. A large snapshot fills the socket again, which would otherwise repeat
      // forever.
      if (this.#revision !== sentRevision) this.#send(response, this.#snapshot());
    });
  }
}
