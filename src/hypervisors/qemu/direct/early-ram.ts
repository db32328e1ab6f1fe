/**
 * Pages may arrive in a VM's RAM while its QEMU starts only if that QEMU leaves the RAM alone. It
 * could otherwise overwrite a page that has arrived, and no comparison would notice.
 */
import { statSync } from 'node:fs';
import { DwcpError } from '../../../util/errors.ts';
import { type RamFile, type RamPath, totalSizeBytes } from '../../vmm/direct/ram-files.ts';
import { usageOf } from '../../vmm/memory.ts';
import type { DestinationParameters } from '../launch/destination-parameters.ts';

/** A refusal then comes after pages were sent and tracked, which a small VM's copy does not repay. */
const EARLY_BYTES_MIN = 512 * 2 ** 20;
/** The options with which a PC's QEMU touches RAM as it starts. Other machines always may write. */
const ALLOCATES_RAM = /prealloc|mem-lock|mlock/;
const WRITES_RAM = /\bloader\b/;

/** Set once a QEMU has touched its RAM against expectation. */
let hasQemuTouchedRam = false;

function leavesRamZeroed({ vm, args }: DestinationParameters): boolean {
  const isPc = vm?.machine.startsWith('pc-') === true;
  return isPc && !hasQemuTouchedRam && !args.some((arg) => WRITES_RAM.test(arg));
}

/** Whether this QEMU allocates new RAM as it starts, and writes nothing else to it. */
export function onlyAllocates(parameters: DestinationParameters): boolean {
  return leavesRamZeroed(parameters) && parameters.args.some((arg) => ALLOCATES_RAM.test(arg));
}

export function mayFillEarly(
  parameters: DestinationParameters,
  files: readonly RamPath[],
): boolean {
  const isLeftAlone = leavesRamZeroed(parameters) && !onlyAllocates(parameters);
  // Whether this host has the VM's user shows only at the start, and must be known before any page.
  const isAdmitted = parameters.confinement.account === null;
  return (
    parameters.awaitsStart && isAdmitted && isLeftAlone && totalSizeBytes(files) >= EARLY_BYTES_MIN
  );
}

/** Rejects unless the started QEMU has exactly the `filled` files as RAM, and has touched none of it. */
export async function checkRamUntouched(
  pid: number,
  ramFiles: readonly RamFile[],
  filled: readonly RamPath[],
): Promise<void> {
  const isTouched = (await usageOf(pid, ramFiles)).some((entry) =>
    RESIDENT_PAGES_PATTERN.test(entry),
  );
  if (fileIdentityKey(ramFiles) === fileIdentityKey(filled) && !isTouched) return;
  hasQemuTouchedRam = true;
  const what =
    "the destination QEMU used the VM's RAM while it started, and pages were already arriving there";
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Migrate again. Until its agent restarts, the destination will start QEMU first.',
  });
}

const RESIDENT_PAGES_PATTERN = /^(?:Rss|\w+_Hugetlb): +[1-9]/m;

function fileIdentityKey(files: readonly RamPath[]): string {
  const stats = files.map(({ path }) => statSync(path));
  return stats.map(({ dev, ino }) => `${dev} ${ino}`).join();
}
