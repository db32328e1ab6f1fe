/**
 * The settings of the `raft` scenario that vary by seed, apart from faults: sizes, speeds and
 * requests.
 */
import type { RaftLimits, RaftTiming, ReadGuarantee } from '../../src/protocols/raft/types.ts';
import type { KvInput } from '../checkers/models.ts';
import type { Workload } from '../world/clients.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { Variation } from '../world/scenario.ts';

/** The mix of client requests. */
export interface Traffic {
  readonly keys: number;
  readonly readPermyriad: number;
  /** The shares of lease reads and linearizable reads. The remaining reads go through the log. */
  readonly leasePermyriad: number;
  readonly linearizablePermyriad: number;
}

/** A simulated operator who keeps transferring leadership and changing the membership. */
export interface Operator {
  /** The approximate interval between two actions. */
  readonly everyUs: number;
  /**
   * The chance that the operator acts right after an election, before the new leader has done
   * anything.
   */
  readonly waitingPermyriad: number;
}

const OPERATORS: readonly Operator[] = [
  { everyUs: 2_000_000, waitingPermyriad: 2_500 },
  { everyUs: 2_000_000, waitingPermyriad: 2_500 },
  { everyUs: 400_000, waitingPermyriad: 9_000 },
];

export interface RaftVariation {
  readonly timing: Partial<RaftTiming>;
  readonly limits: Partial<RaftLimits>;
  readonly operator: Operator;
  readonly traffic: Traffic;
}

/** The time for which a client of the scenario retries. */
export const GIVE_UP_US = 1_500_000;
/**
 * Far more drift than any real clock has, so that a lease that ignores drift is wrong for long
 * enough to be caught.
 */
export const DRIFT_MAX_PPM = 200_000;
/** The approximate duration of an operation under faults. */
const LATENCY_US = 40_000;
const CHAOS_US = 60_000_000;

/**
 * Usually five hosts. Four covers an even cluster size, and three is the smallest that survives a
 * failure.
 */
export function drawShape(random: LabelledStream): Variation {
  return { hosts: oneOf(random, [3, 4, 5, 5, 5, 5, 5, 7]), workload: drawWorkload(random) };
}

/**
 * Spreads the operations over most of the fault phase, or over its first third so that the rest is
 * idle.
 */
function drawWorkload(random: LabelledStream): Partial<Workload> {
  const clients = random.between(3, 8);
  const operations = random.between(1_000, 2_500);
  const overUs = oneOf(random, [CHAOS_US, CHAOS_US, CHAOS_US / 3]);
  const perCallUs = (overUs * clients) / operations;
  // Half of the think times are short and the others average half the maximum, so the mean is a
  // quarter of it.
  const thinkMaxUs = Math.max(10_000, Math.round(4 * (perCallUs - LATENCY_US)));
  return { clients, operations, thinkMinUs: 1_000, thinkMaxUs, timeoutUs: GIVE_UP_US };
}

export function drawVariation(random: LabelledStream): RaftVariation {
  const electionUs = oneOf(random, [150_000, 150_000, 600_000, 60_000]);
  const messageBytes = oneOf(random, [256, 512, 2_048]);
  const drawn = {
    timing: { electionUs, heartbeatUs: oneOf(random, [electionUs / 3, electionUs / 5]) },
    // Small limits, so that a one-minute run reaches full windows, compaction and chunked
    // snapshots.
    limits: {
      messageBytes,
      inflightMessages: oneOf(random, [2, 8]),
      inflightBytes: messageBytes * 4,
      waitingReads: 64,
      snapshotChunkBytes: oneOf(random, [64, 256, 256, 1_024]),
      snapshotEveryEntries: oneOf(random, [8, 32, 64, 256]),
      keptTailEntries: oneOf(random, [0, 4, 16]),
    },
    operator: oneOf(random, OPERATORS),
    traffic: {
      keys: random.between(1, 8),
      readPermyriad: oneOf(random, [2_000, 5_000, 8_000]),
      leasePermyriad: oneOf(random, [0, 3_333, 8_000]),
      linearizablePermyriad: oneOf(random, [0, 3_333, 10_000]),
    },
  };
  const rest = oneOf(random, [{}, { restUs: 2 * electionUs }, { restUs: 6 * electionUs }]);
  return { ...drawn, timing: { ...drawn.timing, ...rest } };
}

export function nextInput(random: LabelledStream, serial: number, traffic: Traffic): KvInput {
  const key = `k${random.below(traffic.keys)}`;
  return random.chance(traffic.readPermyriad)
    ? { op: 'get', key }
    : { op: 'put', key, value: serial };
}

/**
 * Draws a read's guarantee. Null means that the operation goes through the log, as all writes do.
 */
export function drawGuarantee(
  random: LabelledStream,
  input: KvInput,
  traffic: Traffic,
): ReadGuarantee | null {
  if (input.op !== 'get') return null;
  if (random.chance(traffic.leasePermyriad)) return { kind: 'lease', maxDriftPpm: DRIFT_MAX_PPM };
  return random.chance(traffic.linearizablePermyriad) ? { kind: 'linearizable' } : null;
}

function oneOf<T>(random: LabelledStream, values: readonly T[]): T {
  return values[random.below(values.length)] as T;
}
