/**
 * A closed-loop load: keeps a fixed number of operations in flight for a fixed time, and records
 * their latencies.
 */
import { quantile } from '../../statistics.ts';

export interface LoadPlan {
  readonly inflight: number;
  readonly seconds: number;
  /**
   * The number of the first operation. Each value contains the number of the operation that wrote
   * it.
   */
  readonly first: number;
  readonly valueBytes: number;
}

export interface LoadFigures {
  readonly operations: number;
  readonly p50Us: number;
  readonly p99Us: number;
  readonly perSecond: number;
}

/** Rejects at the first failed operation, because failures would distort the figures. */
export async function runLoad(
  { inflight, seconds, first }: LoadPlan,
  issue: (operation: number) => Promise<unknown>,
): Promise<LoadFigures> {
  const latenciesUs: number[] = [];
  const startedMs = performance.now();
  let next = first;
  const client = async (): Promise<void> => {
    do {
      const issuedMs = performance.now();
      await issue(next++);
      latenciesUs.push((performance.now() - issuedMs) * 1000);
    } while (performance.now() < startedMs + seconds * 1000);
  };
  await Promise.all(Array.from({ length: inflight }, client));
  const operations = latenciesUs.length;
  const perSecond = (operations * 1000) / (performance.now() - startedMs);
  const [p50Us, p99Us] = [quantile(latenciesUs, 0.5), quantile(latenciesUs, 0.99)];
  return { operations, p50Us, p99Us, perSecond };
}

/** Few keys keep the store small, however long the load runs. */
const KEYS = 64;
const NUMBER_BYTES = 8;

export function keyOf(operation: number): Buffer {
  return Buffer.from(`key-${operation % KEYS}`);
}

export function allKeys(): readonly Buffer[] {
  return Array.from({ length: KEYS }, (_, index) => keyOf(index));
}

/**
 * A value that starts with the operation's number. All other bytes are derived from that number.
 */
export function generateValue(operation: number, bytes: number): Buffer {
  const value = Buffer.allocUnsafe(bytes).fill((operation % 251) + 1);
  value.writeBigUInt64BE(BigInt(operation));
  return value;
}

/** The operation that wrote `value`; null when no operation writes such a value. */
export function operationOf(value: Uint8Array, bytes: number): number | null {
  if (value.length !== bytes) return null;
  const view = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  const operation = Number(view.readBigUInt64BE());
  const fill = (operation % 251) + 1;
  const isWhole =
    view[NUMBER_BYTES] === fill && view[bytes >> 1] === fill && view[bytes - 1] === fill;
  return isWhole ? operation : null;
}
