/**
 * Exports spans to a collector as OTLP over HTTP with JSON. An unreachable collector can lose
 * spans, but never affects a migration.
 */
import type { Logger } from 'pino';
import type { DwcpNode } from '../../api.ts';
import { MigrationSpans, type Span } from './spans.ts';

const SEND_EVERY_MS = 2000;
const ANSWER_WITHIN_MS = 2000;
/** Beyond this many buffered spans, the oldest are dropped. */
const WAITING_MAX = 2048;
/** The only HTTP statuses that OTLP defines as retryable. */
const RETRYABLE_STATUSES: ReadonlySet<number> = new Set([429, 502, 503, 504]);
const KIND_INTERNAL = 1;
const STATUS_ERROR = 2;

export class TraceExport {
  readonly #host: string;
  readonly #url: URL;
  readonly #logger: Logger | undefined;
  readonly #unsubscribe: () => void;
  #waiting: readonly Span[] = [];
  #sending: Promise<void> | null = null;
  #isFailing = false;

  /** An `endpoint` without a path gets OTLP's default path, `/v1/traces`. */
  constructor(node: DwcpNode, endpoint: string, logger?: Logger) {
    this.#host = node.id;
    this.#url = new URL(endpoint);
    if (this.#url.pathname === '/') this.#url.pathname = '/v1/traces';
    this.#logger = logger;
    const spans = new MigrationSpans();
    const subscription = node.events$.subscribe((event) => {
      if (event.type !== 'migration') return;
      const ended = spans.recordStatus(event.status, Date.now());
      if (ended.length > 0) this.#waiting = [...this.#waiting, ...ended].slice(-WAITING_MAX);
    });
    const timer = setInterval(() => this.flush(), SEND_EVERY_MS).unref();
    this.#unsubscribe = () => {
      clearInterval(timer);
      subscription.unsubscribe();
    };
  }

  /** Sends the buffered spans, with at most one request in flight. Never rejects. */
  flush(): Promise<void> {
    this.#sending ??= this.#send().finally(() => {
      this.#sending = null;
    });
    return this.#sending;
  }

  async close(): Promise<void> {
    this.#unsubscribe();
    await this.#sending;
    await this.flush();
  }

  async #send(): Promise<void> {
    const batch = this.#waiting;
    if (batch.length === 0) return;
    this.#waiting = [];
    const { problem, isRetried } = await post(this.#url, requestOf(this.#host, batch));
    if (isRetried) this.#waiting = [...batch, ...this.#waiting].slice(-WAITING_MAX);
    if (problem !== null && !this.#isFailing) {
      this.#logger?.warn({ problem }, 'cannot send spans to the collector at traces.endpoint');
    }
    this.#isFailing = problem !== null;
  }
}

async function post(
  url: URL,
  request: object,
): Promise<{ problem: string | null; isRetried: boolean }> {
  try {
    const { ok, status, body } = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(request),
      redirect: 'manual',
      signal: AbortSignal.timeout(ANSWER_WITHIN_MS),
    });
    await body?.cancel();
    return { problem: ok ? null : `HTTP ${status}`, isRetried: RETRYABLE_STATUSES.has(status) };
  } catch (error) {
    return { problem: String((error as Error).cause ?? error), isRetried: true };
  }
}

function requestOf(host: string, batch: readonly Span[]): object {
  const spans = batch.map(({ startMs, endMs, attributes, error, ...names }) => ({
    ...names,
    kind: KIND_INTERNAL,
    startTimeUnixNano: `${startMs}000000`,
    endTimeUnixNano: `${endMs}000000`,
    attributes: keyValues(attributes),
    status: error === null ? {} : { code: STATUS_ERROR, message: error },
  }));
  const resource = {
    attributes: keyValues({ 'service.name': 'dwcp', 'service.instance.id': host }),
  };
  return { resourceSpans: [{ resource, scopeSpans: [{ scope: { name: 'dwcp' }, spans }] }] };
}

function keyValues(attributes: Span['attributes']): readonly object[] {
  return Object.entries(attributes).map(([key, value]) => ({
    key,
    value: typeof value === 'string' ? { stringValue: value } : { doubleValue: value },
  }));
}
