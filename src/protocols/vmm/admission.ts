/** Decides whether a host admits a VM, for both drivers and on every occasion. */
import type { NeedsCheckOccasion, UnmetNeed } from '../../ports/vmm/needs.ts';
import { DwcpError } from '../../util/errors.ts';

const SHOWN_PROBLEMS_MAX = 6;

/** Throws `ERR_DWCP_INCOMPATIBLE` with all that is missing. Returns warnings about what may be. */
export function checkUnmetNeeds(
  unmet: readonly UnmetNeed[],
  occasion: NeedsCheckOccasion,
): readonly string[] {
  const blockingNeeds = unmet.filter((each) => isCertainlyUnmet(each, occasion));
  if (blockingNeeds.length === 0)
    return unmet.map(
      ({ problem }) => `at the destination ${problem}; a libvirt hook there must remedy that`,
    );
  const problems = [...new Set(blockingNeeds.map(({ problem }) => problem))];
  const omittedCount = problems.splice(SHOWN_PROBLEMS_MAX).length;
  if (omittedCount > 0) problems.push(`and ${omittedCount} more`);
  const hints = new Set(
    blockingNeeds.slice(0, SHOWN_PROBLEMS_MAX).map((each) => hintOf(each, occasion)),
  );
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', problems.join('; '), { hint: [...hints].join(' ') });
}

function isCertainlyUnmet({ need, isUncertain }: UnmetNeed, occasion: NeedsCheckOccasion): boolean {
  // libvirt's comparison of CPUs is stricter than its start of QEMU, which has the last word.
  if (need.kind === 'cpu') return occasion === 'check';
  // By a cutover, the hooks have run.
  return !isUncertain || occasion === 'cutover';
}

function hintOf({ need, hint }: UnmetNeed, occasion: NeedsCheckOccasion): string {
  if (occasion === 'cutover') return 'Undo that change, or cancel the migration and migrate again.';
  const canBeCopied = occasion !== 'start' && need.kind === 'file' && need.use === 'disc';
  return canBeCopied ? `${hint} Or copy it along with --disks auto.` : hint;
}
