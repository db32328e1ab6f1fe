/** Notices shared RAM whose file has shrunk. */

import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { TrackedRam } from '../../../ports/vmm/ram.ts';
import { type Completion, DwcpError, failed } from '../../../util/errors.ts';

/** Fails a round if a RAM file was truncated, because zeros were then sent instead of the VM's memory. */
export function failIfRamTruncated(
  region: TrackedRam['region'],
  vm: string,
  done: Completion<RoundReport>,
): Completion<RoundReport> {
  return (outcome) => {
    if (!region.isLost) return done(outcome);
    const what = `a RAM file of "${vm}" was truncated, or its file system is full`;
    const hint =
      "Check the size of the file that backs the VM's RAM (mem-path of QEMU's memory-backend-file), and the free space there with df.";
    done(failed(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint })));
  };
}
