/**
 * Streams the web UI's state as Server-Sent Events. Each client gets a snapshot, then up to four
 * patches a second. A slow client skips patches and gets a new snapshot instead, so no queue builds
 * up. Events are shared buffers, because a socket would copy a string for each client.
 */
import type { ServerResponse } from 'node:http';
import type { Documents } from './views.ts';

const TICK_MS = 250;
const KEEPALIVE_INTERVAL_TICKS = 8;
const KEEPALIVE_EVENT = Buffer.from('event: alive\ndata: {}\n\n');
const RETRY_DIRECTIVE = Buffer.from('retry: 1000\n\n');
const PATCH_HISTORY_LIMITS = { count: 1000, bytes: 256 * 1024 };
export const FEED_CLIENTS_MAX = 32;

interface Patch {
  readonly revision: number;
  readonly event: Buffer;
}

export class LiveFeed {
  /** Identifies this process in event ids, because revisions restart with each process. */
  readonly #bootId: string = `${Date.now().toString(36)}${process.pid.toString(36)}`;
  readonly #readViewObjects: () => Documents;
  /** The connected clients. One that is behind gets no events until its socket drains. */
  readonly #clients = new Map<ServerResponse, { isBehind: boolean }>();
  readonly #jsonByDocument = new Map<string, string>();
  readonly #patchHistory: Patch[] = [];
  /** The document names in display order, which snapshots preserve. */
  #documentOrder: readonly string[] = [];
  #patchBytes = 0;
  /** The snapshot of the current revision, built on first use. */
  #cachedSnapshot: Buffer | null = null;
  #revision = 0;
  #ticks = 0;
  #timer: NodeJS.Timeout | null = null;

  constructor(readViewObjects: () => Documents) {
    this.#readViewObjects = readViewObjects;
  }

  /** False when there are too many readers. `lastEventId` is a reconnecting browser's `Last-Event-ID`. */
  connect(response: ServerResponse, lastEventId: string | undefined): boolean {
    if (this.#clients.size >= FEED_CLIENTS_MAX) return false;
    response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
    this.#broadcast(this.#buildPatchEvent());
    this.#clients.set(response, { isBehind: false });
    response.once('close', () => this.#removeClient(response));
    this.#send(response, this.#patchesMissedSince(lastEventId) ?? this.#snapshotEvent());
    this.#timer ??= setInterval(() => this.#tick(), TICK_MS).unref();
    return true;
  }

  close(): void {
    for (const response of this.#clients.keys()) response.end();
    this.#stopTimer();
  }

  #removeClient(response: ServerResponse): void {
    this.#clients.delete(response);
    if (this.#clients.size === 0) this.#stopTimer();
  }

  #stopTimer(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  #tick(): void {
    if ([...this.#clients.values()].every(({ isBehind }) => isBehind)) return;
    this.#ticks += 1;
    const patch = this.#buildPatchEvent();
    const isKeepaliveDue = this.#ticks % KEEPALIVE_INTERVAL_TICKS === 0;
    this.#broadcast(patch ?? (isKeepaliveDue ? KEEPALIVE_EVENT : null));
  }

  #broadcast(event: Buffer | null): void {
    if (event === null) return;
    for (const [response, client] of this.#clients) {
      if (!client.isBehind) this.#send(response, event);
    }
  }

  /** A patch event with the changes since the last call. Null when nothing changed. */
  #buildPatchEvent(): Buffer | null {
    const documents = this.#readViewObjects();
    const changes: [string, string][] = [];
    for (const [name, document] of documents) {
      const text = JSON.stringify(document);
      if (this.#jsonByDocument.get(name) === text) continue;
      this.#jsonByDocument.set(name, text);
      changes.push([name, text]);
    }
    for (const name of this.#jsonByDocument.keys()) {
      if (documents.has(name)) continue;
      this.#jsonByDocument.delete(name);
      changes.push([name, 'null']);
    }
    if (changes.length === 0) return null;
    this.#revision += 1;
    this.#documentOrder = [...documents.keys()];
    this.#cachedSnapshot = null;
    const event = this.#encodeEvent('patch', changes);
    this.#addToPatchHistory(event);
    return event;
  }

  #addToPatchHistory(event: Buffer): void {
    this.#patchHistory.push({ revision: this.#revision, event });
    this.#patchBytes += event.length;
    while (
      this.#patchHistory.length > PATCH_HISTORY_LIMITS.count ||
      this.#patchBytes > PATCH_HISTORY_LIMITS.bytes
    ) {
      this.#patchBytes -= this.#patchHistory.shift()?.event.length ?? 0;
    }
  }

  #snapshotEvent(): Buffer {
    this.#cachedSnapshot ??= this.#encodeEvent(
      'snapshot',
      this.#documentOrder.map((name) => [name, this.#jsonByDocument.get(name) ?? 'null']),
    );
    return this.#cachedSnapshot;
  }

  #encodeEvent(type: string, entries: readonly (readonly [string, string])[]): Buffer {
    const data = entries.map(([name, text]) => `${JSON.stringify(name)}:${text}`).join();
    return Buffer.from(
      `id: ${this.#bootId}-${this.#revision}\nevent: ${type}\ndata: {${data}}\n\n`,
    );
  }

  /**
   * The patches that a reconnecting client missed. Null if some were already discarded, or if
   * `lastEventId` comes from an earlier agent process.
   */
  #patchesMissedSince(lastEventId: string | undefined): Buffer | null {
    const [boot, revision] = (lastEventId ?? '').split('-');
    if (boot !== this.#bootId || !/^\d+$/.test(revision ?? '')) return null;
    const missedPatches = this.#patchHistory.filter((patch) => patch.revision > Number(revision));
    const hasAllPatches = missedPatches.length === this.#revision - Number(revision);
    return hasAllPatches
      ? Buffer.concat([RETRY_DIRECTIVE, ...missedPatches.map(({ event }) => event)])
      : null;
  }

  #send(response: ServerResponse, event: Buffer): void {
    if (response.write(event)) return;
    const client = this.#clients.get(response);
    if (client === undefined) return;
    client.isBehind = true;
    const sentRevision = this.#revision;
    response.once('drain', () => {
      client.isBehind = false;
      // The client skipped updates while its socket was full, so send it a snapshot, but only if
      // the state changed. A large snapshot fills the socket again, which would otherwise repeat
      // forever.
      if (this.#revision !== sentRevision) this.#send(response, this.#snapshotEvent());
    });
  }
}
