/**
 * Without KVM, QEMU can leave writes to the guest's RAM out of its stream. The rescan for them is
 * certain only in the pipeline: elsewhere a stream that cannot be parsed goes on without it.
 */
import type { RoundReport } from '../../ports/hypervisor.ts';
import type { MigrationStreamCarrier } from '../../ports/vmm/carrier.ts';
import type { RamDigestsWithCoverage } from '../../ports/vmm/ram.ts';
import { missedWritesError } from '../../protocols/migration/errors.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

export function mayMissWrites(digests: RamDigestsWithCoverage | null): boolean {
  return digests?.rescan?.missesGuestWrites === true;
}

/** Outside the pipeline, only the verification can show that no write was missed. */
export function refuseUndetectableMissedWrites(digests: RamDigestsWithCoverage | null): void {
  if (digests?.coverageWarning && mayMissWrites(digests))
    throw missedWritesError(digests.coverageWarning);
}

/** Adds `mayMissWrites` to the last round's report, when it is known whether the stream was parsed. */
export function withMissedWritesInReport(
  carrier: MigrationStreamCarrier,
  digests: RamDigestsWithCoverage | null,
  done: Completion<RoundReport>,
): Completion<RoundReport> {
  if (!mayMissWrites(digests)) return done;
  return (outcome) =>
    done(outcome.ok ? succeeded({ ...outcome.value, mayMissWrites: !carrier.isParsed }) : outcome);
}
