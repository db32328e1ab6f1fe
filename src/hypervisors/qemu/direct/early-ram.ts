/**
 * Pages may arrive in a VM's RAM while its QEMU starts only if that QEMU leaves the RAM alone. It
 * could otherwise overwrite a page that has arrived, and no comparison would notice.
 */
import { statSync } from 'node:fs';
import { DwcpError } from '../../../util/errors.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import type { RamFile, RamPath } from '../../vmm/direct/ram-files.ts';
import { smapsEntriesOf } from '../../vmm/memory.ts';
import type { DestinationParameters } from '../launch/destination-parameters.ts';

/** A refusal then comes after pages were sent and tracked, which a small VM's copy does not repay. */
const EARLY_FILL_RAM_BYTES_MIN = 512 * 2 ** 20;
/** The options with which a PC's QEMU touches RAM as it starts. Other machines always may write. */
const PREALLOCATING_ARG_PATTERN = /prealloc|mem-lock|mlock/;
const RAM_WRITING_ARG_PATTERN = /\bloader\b/;

/** Set once a QEMU has touched its RAM against expectation. */
let hasQemuTouchedRam = false;

function qemuStartLeavesRamZeroed({ vm, args }: DestinationParameters): boolean {
  const isPc = vm.machine.startsWith('pc-');
  return isPc && !hasQemuTouchedRam && !args.some((arg) => RAM_WRITING_ARG_PATTERN.test(arg));
}

/** Whether this QEMU allocates new RAM as it starts, and writes nothing else to it. */
export function qemuStartOnlyPreallocatesRam(parameters: DestinationParameters): boolean {
  return (
    qemuStartLeavesRamZeroed(parameters) &&
    parameters.args.some((arg) => PREALLOCATING_ARG_PATTERN.test(arg))
  );
}

export function mayFillRamBeforeStart(
  parameters: DestinationParameters,
  files: readonly RamPath[],
): boolean {
  const isRamUntouchedAtStart =
    qemuStartLeavesRamZeroed(parameters) && !qemuStartOnlyPreallocatesRam(parameters);
  // Whether this host has the VM's user shows only at the start, and must be known before any page.
  const needsNoAccountCheck = parameters.confinement.account === null;
  return (
    needsNoAccountCheck &&
    isRamUntouchedAtStart &&
    totalSizeBytes(files) >= EARLY_FILL_RAM_BYTES_MIN
  );
}

/** Rejects unless the started QEMU has exactly the `filledFiles` files as RAM, and has touched none of it. */
export async function checkRamUntouched(
  pid: number,
  ramFiles: readonly RamFile[],
  filledFiles: readonly RamPath[],
): Promise<void> {
  const isTouched = (await smapsEntriesOf(pid, ramFiles)).some((entry) =>
    RESIDENT_PAGES_PATTERN.test(entry),
  );
  if (fileIdentityKey(ramFiles) === fileIdentityKey(filledFiles) && !isTouched) return;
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
