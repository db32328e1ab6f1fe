/**
 * A move as one trace: a span for each side, and below it a span for each phase and round. Trace and source span take their
 * ids from the move's id, so the destination joins the trace without a word on the wire.
 */
import { createHash, randomBytes } from 'node:crypto';
import type { MigrationStatus } from '../../api.ts';

/** More than can wait and run at once. */
const REMEMBERED_MAX = 4096;
const ENDED: ReadonlySet<string> = new Set(['completed', 'failed', 'cancelled']);

export interface Span {
  /** Hexadecimal: 16 bytes, 8 bytes, and 8 bytes or none. */
  readonly traceId: string;
  readonly spanId: string;
  readonly parentSpanId: string;
  readonly name: string;
  /** Milliseconds since 1970. */
  readonly startMs: number;
  readonly endMs: number;
  readonly attributes: Readonly<Record<string, string | number>>;
  readonly error: string | null;
}

interface OpenMove {
  readonly startMs: number;
  readonly stage: string;
  readonly stageStartMs: number;
}

export class MoveSpans {
  /** Null for a move that has ended: an end may be told twice. */
  readonly #moves = new Map<string, OpenMove | null>();

  /** The spans that end with this status. */
  see(status: MigrationStatus, nowMs: number): readonly Span[] {
    const { migrationId, side, phase } = status;
    const stage = stageOf(status);
    const open = this.#moves.get(migrationId);
    if (open === null || open?.stage === stage) return [];
    const startMs = open?.startMs ?? nowMs;
    const isEnd = ENDED.has(phase);
    this.#remember(migrationId, isEnd ? null : { startMs, stage, stageStartMs: nowMs });
    const whole: Span = {
      traceId: migrationId.padStart(32, '0'),
      spanId: spanIdOf(migrationId, side),
      parentSpanId: side === 'source' ? '' : spanIdOf(migrationId, 'source'),
      name: side === 'source' ? 'move' : 'receive',
      startMs,
      endMs: nowMs,
      attributes: attributesOf(status),
      error: phase === 'failed' ? (status.error?.message ?? phase) : null,
    };
    return [...(open === undefined ? [] : [stageSpan(whole, open)]), ...(isEnd ? [whole] : [])];
  }

  #remember(migrationId: string, move: OpenMove | null): void {
    this.#moves.set(migrationId, move);
    const [oldest = ''] = this.#moves.keys();
    if (this.#moves.size > REMEMBERED_MAX) this.#moves.delete(oldest);
  }
}

function stageSpan(whole: Span, { stage: name, stageStartMs: startMs }: OpenMove): Span {
  const ids = { spanId: randomBytes(8).toString('hex'), parentSpanId: whole.spanId };
  return { ...whole, ...ids, name, startMs, attributes: {}, error: null };
}

function stageOf({ phase, round, isWaiting }: MigrationStatus): string {
  if (isWaiting) return 'waiting';
  return phase === 'precopy' ? `precopy round ${round}` : phase;
}

function spanIdOf(migrationId: string, side: string): string {
  return createHash('sha256').update(`${migrationId}/${side}`).digest('hex').slice(0, 16);
}

function attributesOf(status: MigrationStatus): Span['attributes'] {
  const { receipt, error } = status;
  return {
    'dwcp.vm': status.guest,
    'dwcp.from': status.from,
    'dwcp.to': status.to,
    'dwcp.outcome': status.phase,
    'dwcp.total_bytes': status.totalBytes,
    ...(receipt && { 'dwcp.wire_bytes': receipt.wireBytes, 'dwcp.stopped_ms': receipt.stoppedMs }),
    ...(error && { 'error.type': error.code }),
  };
}
