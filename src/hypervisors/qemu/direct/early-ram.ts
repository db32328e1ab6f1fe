/**
 * Pages may arrive in a VM's RAM while its QEMU starts only if that QEMU leaves the RAM alone. It
 * could otherwise overwrite a page that has arrived, and no comparison would notice.
 */
import { statSync } from 'node:fs';
import { DwcpError } from '../../../util/errors.ts';
import { type RamFile, type RamPath, sizeOfAll } from '../../vmm/direct/ram-files.ts';
import { usageOf } from '../../vmm/memory.ts';
import type { DestinationTerms } from '../launch/destination-terms.ts';

/** A refusal then comes after pages were sent and tracked, which a small VM's copy does not repay. */
const EARLY_BYTES_MIN = 512 * 2 ** 20;
/** The options with which a PC's QEMU touches RAM as it starts. Other machines always may write. */
const ALLOCATES_RAM = /prealloc|mem-lock|mlock/;
const WRITES_RAM = /\bloader\b/;

/** Set once a QEMU has touched its RAM against expectation. */
let wasSurprised = false;

function leavesZeros({ vm, args }: DestinationTerms): boolean {
  const isPc = vm?.machine.startsWith('pc-') === true;
  return isPc && !wasSurprised && !args.some((arg) => WRITES_RAM.test(arg));
}

/** Whether this QEMU allocates new RAM as it starts, and writes nothing else to it. */
export function onlyAllocates(terms: DestinationTerms): boolean {
  return leavesZeros(terms) && terms.args.some((arg) => ALLOCATES_RAM.test(arg));
}

export function mayFillEarly(terms: DestinationTerms, files: readonly RamPath[]): boolean {
  const isLeftAlone = leavesZeros(terms) && !onlyAllocates(terms);
  // Whether this host has the VM's user shows only at the start, and must be known before any page.
  const isAdmitted = terms.confinement.account === null;
  return terms.awaitsStart && isAdmitted && isLeftAlone && sizeOfAll(files) >= EARLY_BYTES_MIN;
}

/** Rejects unless the started QEMU has exactly the `filled` files as RAM, and has touched none of it. */
export async function checkLeftAlone(
  pid: number,
  found: readonly RamFile[],
  filled: readonly RamPath[],
): Promise<void> {
  const isTouched = (await usageOf(pid, found)).some((entry) => MAPPED.test(entry));
  if (identities(found) === identities(filled) && !isTouched) return;
  wasSurprised = true;
  const what =
    "the destination QEMU used the VM's RAM while it started, and pages were already arriving there";
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Migrate again. Until its agent restarts, the destination will start QEMU first.',
  });
}

const MAPPED = /^(?:Rss|\w+_Hugetlb): +[1-9]/m;

function identities(files: readonly RamPath[]): string {
  const stats = files.map(({ path }) => statSync(path));
  return stats.map(({ dev, ino }) => `${dev} ${ino}`).join();
}
