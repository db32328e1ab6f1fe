/** Decides whether a host admits a VM, for both drivers and on every occasion. */
import type { NeedsCheckOccasion, UnmetNeed } from '../../ports/vmm/needs.ts';
import { DwcpError } from '../../util/errors.ts';

const SHOWN_MAX = 6;

/** Throws `ERR_DWCP_INCOMPATIBLE` with all that is missing. Returns warnings about what may be. */
export function checkUnmetNeeds(
  unmet: readonly UnmetNeed[],
  occasion: NeedsCheckOccasion,
): readonly string[] {
  const certain = unmet.filter((each) => isCertain(each, occasion));
  if (certain.length === 0)
    return unmet.map(
      ({ problem }) => `at the destination ${problem}; a libvirt hook there must remedy that`,
    );
  const problems = [...new Set(certain.map(({ problem }) => problem))];
  const more = problems.splice(SHOWN_MAX).length;
  if (more > 0) problems.push(`and ${more} more`);
  const hints = new Set(certain.slice(0, SHOWN_MAX).map((each) => hintOf(each, occasion)));
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', problems.join('; '), { hint: [...hints].join(' ') });
}

function isCertain({ need, isUncertain }: UnmetNeed, occasion: NeedsCheckOccasion): boolean {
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
