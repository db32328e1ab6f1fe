/**
 * What remains of a migration whose comparison found a difference after the switchover. The
 * destination keeps the VM paused, and the source keeps its frozen copy, each until an operator
 * decides. The copy never resumes, because the VM may have written to its disks.
 */
import type { VmOwnership } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';

/** `arrived` marks the VM on its destination, and `kept` the frozen copy on its source. */
export const DIFFERENCE_MARKS = ['arrived', 'kept'] as const;
export type DifferenceMark = (typeof DIFFERENCE_MARKS)[number];

export function differenceError(vm: string, host: string, mark: DifferenceMark): DwcpError {
  if (mark === 'kept') {
    const what = `${host} keeps a frozen copy of "${vm}", which arrived different on another host`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `Rescue what you need from it, and then run on ${host}: ${shell`dwcp vm resolve ${vm} --discard-copy`}`,
    });
  }
  const what = `"${vm}" is paused on ${host}, because its memory or a disk differs from what its source had`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Check its data after "${shell`dwcp vm stop ${vm} --force`}", or accept the difference on ${host} with: ${shell`dwcp vm resolve ${vm} --resume`}`,
  });
}

/** Whether the log's answer to a query lets this host resume a process of that epoch. */
export function mayResumeDifferentVm(host: string, epoch: number, vm: VmOwnership | null): boolean {
  return vm?.owner === host && vm.epoch === epoch && vm.migration === null;
}
