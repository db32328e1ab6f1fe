/**
 * Checks that at most one instance of a VM runs and that epochs only grow, from intervals that the
 * guests record.
 */
import { invalidValueError } from '../../src/util/input/invalid.ts';

/** A time during which one copy of a VM ran. */
export interface RunInterval {
  readonly vm: string;
  /** Names one running copy of the VM. */
  readonly instance: string | number;
  readonly host: string | number;
  readonly epoch: number;
  readonly fromUs: number;
  /** The exclusive end; null while the instance runs. */
  readonly toUs: number | null;
}

/** The verdict of `checkOwnership`. */
export interface OwnershipResult {
  readonly verdict: 'ok' | 'violation';
  readonly witness?: {
    readonly reason: string;
    readonly first: RunInterval;
    readonly second: RunInterval;
  };
}

/**
 * Checks that no two copies of a VM ran at once, and that no VM's epoch decreased. Throws
 * `ERR_DWCP_USAGE` for a malformed interval.
 */
export function checkOwnership(intervals: readonly RunInterval[]): OwnershipResult {
  const byVm = new Map<string, RunInterval[]>();
  for (const interval of intervals) {
    validateInterval(interval);
    const others = byVm.get(interval.vm);
    if (others === undefined) byVm.set(interval.vm, [interval]);
    else others.push(interval);
  }
  for (const [vm, runs] of byVm) {
    runs.sort((a, b) => a.fromUs - b.fromUs || endOf(a) - endOf(b));
    const conflict = firstConflict(vm, runs);
    if (conflict !== null) return { verdict: 'violation', witness: conflict };
  }
  return { verdict: 'ok' };
}

/** Text would be compared letter by letter, and an interval that ends before it starts be skipped. */
export function validateInterval({ vm, instance, host, epoch, fromUs, toUs }: RunInterval): void {
  if (typeof vm !== 'string') throw invalidValueError('vm', vm, 'text');
  for (const [field, name] of Object.entries({ instance, host })) {
    if (typeof name !== 'string' && typeof name !== 'number')
      throw invalidValueError(field, name, 'text or a number');
  }
  for (const [field, value] of Object.entries({ epoch, fromUs })) {
    if (!Number.isFinite(value)) throw invalidValueError(field, value, 'a number');
  }
  if (toUs !== null && !(typeof toUs === 'number' && toUs >= fromUs))
    throw invalidValueError('toUs', toUs, 'a number from fromUs on, or null while the VM runs');
}

type Counterexample = NonNullable<OwnershipResult['witness']>;

/** `runs` is sorted by start, so each is compared with the earlier run that ends last. */
function firstConflict(vm: string, runs: readonly RunInterval[]): Counterexample | null {
  const owners = new Map<number, RunInterval>();
  let latest: RunInterval | null = null;
  let newest: RunInterval | null = null;
  for (const run of runs) {
    if (endOf(run) <= run.fromUs) continue;
    if (latest !== null && run.fromUs < endOf(latest) && !isSameRun(latest, run)) {
      const reason = `two instances of ${vm} ran at ${run.fromUs} us`;
      return { reason, first: latest, second: run };
    }
    if (newest !== null && run.epoch < newest.epoch) {
      const reason = `${vm} ran under epoch ${run.epoch} after epoch ${newest.epoch}`;
      return { reason, first: newest, second: run };
    }
    const owner = owners.get(run.epoch);
    if (owner !== undefined && owner.host !== run.host) {
      const reason = `two hosts ran ${vm} under epoch ${run.epoch}`;
      return { reason, first: owner, second: run };
    }
    owners.set(run.epoch, owner ?? run);
    newest = run;
    if (latest === null || endOf(run) > endOf(latest)) latest = run;
  }
  return null;
}

function isSameRun(a: RunInterval, b: RunInterval): boolean {
  return a.instance === b.instance && a.host === b.host && a.epoch === b.epoch;
}

function endOf({ toUs }: RunInterval): number {
  return toUs ?? Number.POSITIVE_INFINITY;
}
