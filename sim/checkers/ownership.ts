/**
 * Checks that at most one instance of a VM runs and that epochs only grow, from intervals that the
 * guests record.
 */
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

/** Checks that no two copies of a VM ran at once, and that no VM's epoch decreased. */
export function checkOwnership(intervals: readonly RunInterval[]): OwnershipResult {
  const byVm = new Map<string, RunInterval[]>();
  for (const interval of intervals) {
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
