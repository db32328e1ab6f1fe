/**
 * Checks a register whose writes all have distinct values, without a search (Gibbons and Korach,
 * 1997). A write and the reads of its value form a cluster, which must be contiguous in the order.
 * If a cluster's operations do not all overlap, it spans at least from its first return to its last
 * call. Such spans must be disjoint, and every other cluster needs a common instant outside all
 * spans.
 */
import { keyOf, type Model } from './models.ts';
import { type Operation, type PlacedOperation, placeOperations } from './operation.ts';

/** The operation that fits no order, and the operations that block or precede it. */
export interface OrderConflict {
  readonly operation: Operation;
  /** The last operations of the longest order that a search found. */
  readonly longestOrder: readonly Operation[];
}

interface Cluster {
  firstReturn: Place;
  lastCall: Place;
  /** The position of the write's call. No earlier read can see the value. */
  readonly writtenAt: number;
}

interface Place {
  readonly at: number;
  readonly op: Operation;
}

/**
 * Returns null if this method does not apply: the model is not a register, or two writes have the
 * same value.
 */
export function checkRegister<S, I, O>(
  model: Model<S, I, O>,
  ops: readonly Operation<I, O>[],
): 'linearizable' | OrderConflict | null {
  const clusters = new Map<string | number, Cluster>();
  const reads: PlacedOperation<I, O>[] = [];
  const initialKey = mapKeyOf(model.initial());
  const initial = { client: 'initial state', callUs: 0, returnUs: 0, input: null, output: null };
  const before = { at: -1, op: initial };
  clusters.set(initialKey, { firstReturn: before, lastCall: before, writtenAt: -1 });
  for (const each of placeOperations(ops)) {
    const register = model.asRegister?.(each.op.input) ?? null;
    if (register === null) return null;
    if (register.op === 'read') {
      if (each.op.returnUs !== null) reads.push(each);
      continue;
    }
    const key = mapKeyOf(register.value);
    if (clusters.has(key)) return null;
    const { op, callAt, returnAt } = each;
    const cluster = { firstReturn: { at: returnAt, op }, lastCall: { at: callAt, op } };
    clusters.set(key, { ...cluster, writtenAt: callAt });
  }
  for (const { op, callAt, returnAt } of reads) {
    const cluster = clusters.get(mapKeyOf(op.output));
    if (cluster === undefined || returnAt < cluster.writtenAt) {
      return { operation: op, longestOrder: [] };
    }
    if (returnAt < cluster.firstReturn.at) cluster.firstReturn = { at: returnAt, op };
    if (callAt > cluster.lastCall.at) cluster.lastCall = { at: callAt, op };
  }
  return findConflict([...clusters.values()]) ?? 'linearizable';
}

/** Most values are numbers, which need no conversion to a string key. */
function mapKeyOf(value: unknown): string | number {
  return typeof value === 'number' ? value : keyOf(value);
}

function findConflict(clusters: readonly Cluster[]): OrderConflict | null {
  const isSpan = ({ firstReturn, lastCall }: Cluster): boolean => firstReturn.at < lastCall.at;
  // Treat the initial state as a write that precedes all others.
  const spans = clusters
    .filter((cluster) => isSpan(cluster) || cluster.writtenAt < 0)
    .sort((a, b) => a.firstReturn.at - b.firstReturn.at);
  for (const [index, span] of spans.entries()) {
    const previous = spans[index - 1];
    if (previous !== undefined && span.firstReturn.at < previous.lastCall.at) {
      return stuck(previous.lastCall, [previous.firstReturn, span.firstReturn, span.lastCall]);
    }
  }
  for (const cluster of clusters) {
    if (isSpan(cluster) || cluster.writtenAt < 0) continue;
    const around = lastBegunBefore(spans, cluster.lastCall.at);
    if (around !== null && cluster.firstReturn.at < around.lastCall.at) {
      return stuck(around.lastCall, [around.firstReturn, cluster.firstReturn, cluster.lastCall]);
    }
  }
  return null;
}

/** Spans are disjoint, so only the last span that begins before `at` can contain it. */
function lastBegunBefore(spans: readonly Cluster[], at: number): Cluster | null {
  let low = 0;
  let high = spans.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((spans[middle] as Cluster).firstReturn.at < at) low = middle + 1;
    else high = middle;
  }
  return spans[low - 1] ?? null;
}

function stuck({ op }: Place, others: readonly Place[]): OrderConflict {
  return { operation: op, longestOrder: others.map((other) => other.op) };
}
