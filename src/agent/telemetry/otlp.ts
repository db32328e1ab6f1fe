/**
 * Exports spans to a collector as OTLP over HTTP with JSON. An unreachable collector can lose
 * spans, but never affects a migration.
 */
import type { Logger } from 'pino';
import type { DwcpNode } from '../../api/node.ts';
import { MigrationSpans, type Span } from './spans.ts';

const EXPORT_INTERVAL_MS = 2000;
const EXPORT_TIMEOUT_MS = 2000;
/** Beyond this many buffered spans, the oldest are dropped. */
const BUFFERED_SPANS_MAX = 2048;
/** The only HTTP statuses that OTLP defines as retryable. */
const RETRYABLE_STATUSES: ReadonlySet<number> = new Set([429, 502, 503, 504]);
const SPAN_KIND_INTERNAL = 1;
const SPAN_STATUS_ERROR = 2;

export class TraceExporter {
  readonly #host: string;
  readonly #url: URL;
  readonly #logger: Logger | undefined;
  readonly #unsubscribe: () => void;
  #bufferedSpans: readonly Span[] = [];
  #sendInFlight: Promise<void> | null = null;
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
      const endedSpans = spans.recordStatus(event.status, Date.now());
      if (endedSpans.length > 0)
        this.#bufferedSpans = [...this.#bufferedSpans, ...endedSpans].slice(-BUFFERED_SPANS_MAX);
    });
    const timer = setInterval(() => this.flush(), EXPORT_INTERVAL_MS).unref();
    this.#unsubscribe = () => {
      clearInterval(timer);
      subscription.unsubscribe();
    };
  }

  /** Sends the buffered spans, with at most one request in flight. Never rejects. */
  flush(): Promise<void> {
    this.#sendInFlight ??= this.#send().finally(() => {
      this.#sendInFlight = null;
    });
    return this.#sendInFlight;
  }

  async close(): Promise<void> {
    this.#unsubscribe();
    await this.#sendInFlight;
    await this.flush();
  }

  async #send(): Promise<void> {
    const batch = this.#bufferedSpans;
    if (batch.length === 0) return;
    this.#bufferedSpans = [];
    const { problem, isRetryable } = await post(this.#url, exportRequestOf(this.#host, batch));
    if (isRetryable)
      this.#bufferedSpans = [...batch, ...this.#bufferedSpans].slice(-BUFFERED_SPANS_MAX);
    if (problem !== null && !this.#isFailing) {
      this.#logger?.warn({ problem }, 'cannot send spans to the collector at traces.endpoint');
    }
    this.#isFailing = problem !== null;
  }
}

async function post(
  url: URL,
  request: object,
): Promise<{ problem: string | null; isRetryable: boolean }> {
  try {
    const { ok, status, body } = await fetch(url, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(request),
      redirect: 'manual',
      signal: AbortSignal.timeout(EXPORT_TIMEOUT_MS),
    });
    await body?.cancel();
    return { problem: ok ? null : `HTTP ${status}`, isRetryable: RETRYABLE_STATUSES.has(status) };
  } catch (error) {
    return { problem: String((error as Error).cause ?? error), isRetryable: true };
  }
}

function exportRequestOf(host: string, batch: readonly Span[]): object {
  const spans = batch.map(({ startMs, endMs, attributes, error, ...names }) => ({
    ...names,
    kind: SPAN_KIND_INTERNAL,
    startTimeUnixNano: `${startMs}000000`,
    endTimeUnixNano: `${endMs}000000`,
    attributes: toOtlpAttributes(attributes),
    status: error === null ? {} : { code: SPAN_STATUS_ERROR, message: error },
  }));
  const resource = {
    attributes: toOtlpAttributes({ 'service.name': 'dwcp', 'service.instance.id': host }),
  };
  return { resourceSpans: [{ resource, scopeSpans: [{ scope: { name: 'dwcp' }, spans }] }] };
}

function toOtlpAttributes(attributes: Span['attributes']): readonly object[] {
  return Object.entries(attributes).map(([key, value]) => ({
    key,
    value: typeof value === 'string' ? { stringValue: value } : { doubleValue: value },
  }));
}
