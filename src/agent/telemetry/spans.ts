/**
 * Turns a migration into one trace, with a span for each side and a child span for each phase and
 * round. The ids of the trace and of the source's span are derived from the migration id, so the
 * destination joins the trace without any trace context on the wire.
 */
import { createHash, randomBytes } from 'node:crypto';
import { isUnfinished } from '../../actors/view/view.ts';
import type { MigrationStatus } from '../../api.ts';

/** More than the number of migrations that can be queued or running at once. */
const TRACKED_MIGRATIONS_MAX = 4096;

export interface Span {
  /**
   * The three ids are hexadecimal, of 16, 8 and 8 bytes. `parentSpanId` is empty for a root span.
   */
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

interface MigrationSpanState {
  readonly startMs: number;
  readonly stage: string;
  readonly stageStartMs: number;
}

export class MigrationSpans {
  /**
   * A finished migration stays in the map as null, because its final status may be reported twice.
   */
  readonly #migrations = new Map<string, MigrationSpanState | null>();

  /** Records a status update, and returns the spans that it ends. */
  recordStatus(status: MigrationStatus, nowMs: number): readonly Span[] {
    const { migrationId, side, phase } = status;
    const stage = stageOf(status);
    const spanState = this.#migrations.get(migrationId);
    if (spanState === null || spanState?.stage === stage) return [];
    const startMs = spanState?.startMs ?? nowMs;
    const isFinal = !isUnfinished({ phase });
    this.#trackMigration(migrationId, isFinal ? null : { startMs, stage, stageStartMs: nowMs });
    const migrationSpan: Span = {
      traceId: migrationId.padStart(32, '0'),
      spanId: spanIdOf(migrationId, side),
      parentSpanId: side === 'source' ? '' : spanIdOf(migrationId, 'source'),
      name: side === 'source' ? 'move' : 'receive',
      startMs,
      endMs: nowMs,
      attributes: attributesOf(status),
      error: phase === 'failed' ? (status.error?.message ?? phase) : null,
    };
    return [
      ...(spanState === undefined ? [] : [stageSpan(migrationSpan, spanState)]),
      ...(isFinal ? [migrationSpan] : []),
    ];
  }

  #trackMigration(migrationId: string, migration: MigrationSpanState | null): void {
    this.#migrations.set(migrationId, migration);
    const [oldest = ''] = this.#migrations.keys();
    if (this.#migrations.size > TRACKED_MIGRATIONS_MAX) this.#migrations.delete(oldest);
  }
}

function stageSpan(
  migrationSpan: Span,
  { stage: name, stageStartMs: startMs }: MigrationSpanState,
): Span {
  const ids = { spanId: randomBytes(8).toString('hex'), parentSpanId: migrationSpan.spanId };
  return { ...migrationSpan, ...ids, name, startMs, attributes: {}, error: null };
}

function stageOf({ phase, round, isWaiting, hold }: MigrationStatus): string {
  if (isWaiting) return 'waiting';
  if (hold?.isHolding) return 'holding';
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
