/** What users are told about the comparison of a migrated VM with its source. */
import type { MigrationReceipt } from '../../api.ts';
import type { PageComparisonResult } from '../../protocols/migration/source.ts';
import { equalityVerdictOf } from '../../protocols/migration/verdict.ts';
import { DwcpError } from '../../util/errors.ts';

type VerificationSummary = Pick<
  MigrationReceipt,
  'comparedPages' | 'differentPages' | 'verified' | 'unverifiedReason' | 'comparison'
>;

export function summarizeVerification(
  verification: PageComparisonResult | null,
  isPostcopy: boolean,
): VerificationSummary {
  if (verification === null) {
    const unverifiedReason = isPostcopy
      ? 'post-copy ran the VM before all of its memory had arrived'
      : 'the comparison was off';
    return {
      comparedPages: 0,
      differentPages: 0,
      verified: null,
      unverifiedReason,
      comparison: null,
    };
  }
  const { comparedPages, differentPages, complete, earlyEndReason, unreadRamReason } = verification;
  const verified = equalityVerdictOf(differentPages, complete && unreadRamReason === undefined);
  const cause = earlyEndReason === null ? '' : `: ${earlyEndReason}`;
  const incompleteReason = complete
    ? `all pages arrived equal, but the destination did not read its RAM back, because ${unreadRamReason}`
    : `${comparedPages === 0 ? 'no' : `only ${comparedPages}`} pages were compared${cause}`;
  return {
    comparedPages,
    differentPages,
    verified,
    unverifiedReason: verified === null ? incompleteReason : null,
    comparison: comparedPages === 0 ? null : 'keyed',
  };
}

/**
 * Returns the error to report if the VM's memory or disks at the destination differ from those at
 * the source, or else null.
 */
export function mismatchErrorOf(receipt: MigrationReceipt): DwcpError | null {
  const { guest, from, to, differentPages, comparedPages, disks } = receipt;
  if (differentPages === 0) return null;
  const damagedDisks = disks.filter(({ verified }) => verified === false).map(({ name }) => name);
  const where =
    damagedDisks.length === 0 ? 'in its memory' : `at least on disk ${damagedDisks.join(', ')}`;
  const what = `"${guest}" arrived different on ${to}: ${differentPages} of ${comparedPages} compared pages differ from what it had on ${from}, ${where}`;
  const keptImages = damagedDisks.length === 0 ? '' : ' and its images';
  return new DwcpError('ERR_DWCP_ARRIVED_DIFFERENT', what, {
    hint: `${to} pauses the VM. ${from} keeps its frozen process${keptImages}, and its log names the first page. Look for bad memory, and for a device or process that writes to the VM without going through QEMU. See what to decide with: dwcp status --check`,
  });
}
