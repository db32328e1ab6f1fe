/**
 * Server-Sent Events: each reader gets a snapshot, then patches at most four times a second. A reader that falls behind
 * gets a new snapshot, so that no queue grows.
 */
import type { ServerResponse } from 'node:http';
import type { Documents } from './views.ts';

const TICK_MS = 250;
const ALIVE_EVERY_TICKS = 8;
const PATCHES_KEPT = 1000;
export const READERS_MAX = 32;

interface Patch {
  readonly revision: number;
  readonly text: string;
}

export class LiveFeed {
  /** Identifies this process in event ids, because revisions restart with each process. */
  readonly #life: string = `${Date.now().toString(36)}${process.pid.toString(36)}`;
  readonly #read: () => Documents;
  /** A reader that is behind waits for its connection to drain. */
  readonly #readers = new Map<ServerResponse, { isBehind: boolean }>();
  #texts: ReadonlyMap<string, string> = new Map();
  #patches: Patch[] = [];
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
    this.#broadcast(this.#look());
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
    this.#ticks += 1;
    const patch = this.#look();
    const isDue = this.#ticks % ALIVE_EVERY_TICKS === 0;
    this.#broadcast(patch ?? (isDue ? 'event: alive\ndata: {}\n\n' : null));
  }

  #broadcast(text: string | null): void {
    if (text === null) return;
    for (const [response, reader] of this.#readers) {
      if (!reader.isBehind) this.#send(response, text);
    }
  }

  /** A patch event with the changes since the last call. Null when nothing changed. */
  #look(): string | null {
    const texts = new Map([...this.#read()].map(([name, value]) => [name, JSON.stringify(value)]));
    const changed = [...texts].filter(([name, text]) => this.#texts.get(name) !== text);
    const gone = [...this.#texts.keys()].filter((name) => !texts.has(name));
    this.#texts = texts;
    if (changed.length + gone.length === 0) return null;
    this.#revision += 1;
    const text = this.#event('patch', [...changed, ...gone.map((name) => [name, 'null'] as const)]);
    this.#patches.push({ revision: this.#revision, text });
    if (this.#patches.length > PATCHES_KEPT) this.#patches.shift();
    return text;
  }

  #snapshot(): string {
    return this.#event('snapshot', [...this.#texts]);
  }

  #event(type: string, entries: readonly (readonly [string, string])[]): string {
    const data = entries.map(([name, text]) => `${JSON.stringify(name)}:${text}`).join();
    return `id: ${this.#life}-${this.#revision}\nevent: ${type}\ndata: {${data}}\n\n`;
  }

  /** Null when the patches since `lastId` are gone, or the id is another process's. */
  #missedSince(lastId: string | undefined): string | null {
    const [life, revision] = (lastId ?? '').split('-');
    if (life !== this.#life || !/^\d+$/.test(revision ?? '')) return null;
    const missed = this.#patches.filter((patch) => patch.revision > Number(revision));
    const isWhole = missed.length === this.#revision - Number(revision);
    return isWhole ? `retry: 1000\n\n${missed.map(({ text }) => text).join('')}` : null;
  }

  #send(response: ServerResponse, text: string): void {
    if (response.write(text)) return;
    const reader = this.#readers.get(response);
    if (reader === undefined) return;
    reader.isBehind = true;
    const sentRevision = this.#revision;
    response.once('drain', () => {
      reader.isBehind = false;
      // A large snapshot fills the buffer by itself, and must not cause the next snapshot.
      if (this.#revision !== sentRevision) this.#send(response, this.#snapshot());
    });
  }
}
