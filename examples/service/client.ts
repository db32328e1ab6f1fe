/** A client of the service that outlasts faults: it tries the hosts until one answers. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Vm } from './records.js';

const CALL_TIMEOUT_MS = 1000;
const FEED_TIMEOUT_MS = 3000;

export type FeedEvent = 'reset' | { name: string; vm: Vm | null };

export function anyOf<T>(items: readonly T[]): T {
  return items[Math.floor(Math.random() * items.length)] as T;
}

export class Client {
  readonly #origins: readonly string[];

  constructor(origins: readonly string[]) {
    this.#origins = origins;
  }

  /** Resolves with the answer's body, or with null if the service has refused. */
  async call<Body>(method: string, path: string, body?: object): Promise<Body | null> {
    const json = body && {
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
    };
    for (; ; await sleep(200)) {
      const signal = AbortSignal.timeout(CALL_TIMEOUT_MS);
      const answer = await fetch(anyOf(this.#origins) + path, { method, signal, ...json })
        .then(async (response) => ({ status: response.status, text: await response.text() }))
        .catch(() => null);
      if (answer === null || answer.status === 503) continue;
      if (answer.status === 404 || answer.status === 409) return null;
      assert.equal(answer.status, 200, answer.text);
      return JSON.parse(answer.text || '{}');
    }
  }

  /** Changes its host every few seconds, because one that is cut off just stays silent. */
  async *events(tenant: string, signal?: AbortSignal): AsyncGenerator<FeedEvent> {
    let id = '';
    for (; !signal?.aborted; await sleep(200)) {
      for await (const message of messagesOf(`${anyOf(this.#origins)}/${tenant}/events`, id)) {
        const field = (name: string) => message.match(`(?:^|\n)${name}: (.*)`)?.[1] ?? '';
        id = field('id');
        yield field('event') === 'reset' ? 'reset' : JSON.parse(field('data'));
      }
    }
  }
}

async function* messagesOf(url: string, lastId: string): AsyncGenerator<string> {
  const headers: Record<string, string> = lastId === '' ? {} : { 'last-event-id': lastId };
  let rest = '';
  try {
    const { body } = await fetch(url, { headers, signal: AbortSignal.timeout(FEED_TIMEOUT_MS) });
    for await (const chunk of body ?? []) {
      const messages = (rest + Buffer.from(chunk)).split('\n\n');
      rest = messages.pop() ?? '';
      yield* messages;
    }
  } catch {
    // The connection has broken, or its time is up.
  }
}
