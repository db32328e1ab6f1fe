/** The reason and the way out for each problem that a host reports of a VM. */

import type { VmProblemCause } from '../../ports/vm-problems.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { differenceError } from '../migration/difference.ts';

export function vmProblemError(vm: string, host: string, cause: VmProblemCause): DwcpError {
  const problem = (what: string, hint: string): DwcpError =>
    new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
  const command = (verb: string): string => shell`dwcp vm ${verb} ${vm}`;
  const reboot = `${shell`dwcp vm stop ${vm} --force`} && ${command('start')}`;
  const isPaused = `"${vm}" is paused on ${host}, because`;
  switch (cause) {
    case 'secondCopy':
      return problem(
        `a second copy of ${vm} runs on ${host}, with its name or disk`,
        "End that process, which the agent's log there names",
      );
    case 'keptCopy':
      return differenceError(vm, host, 'kept');
    case 'arrivedDifferent':
      return differenceError(vm, host, 'arrived');
    case 'outcomeUnknown':
      return problem(
        `"${vm}" is frozen on ${host} until its migration is decided`,
        `See on ${host}: dwcp migrations`,
      );
    case 'storageHangs':
      return problem(
        `the storage of "${vm}" hangs on ${host}`,
        `Check its file server or device. The logs of the agent and the kernel on ${host} say which`,
      );
    case 'unresponsive':
      return problem(
        `"${vm}" hangs on ${host}: its process, or its libvirtd, does not answer`,
        `Check its storage, and whether a signal has stopped it. To reboot it: ${reboot}`,
      );
    case 'ioError':
      return problem(
        `${isPaused} its storage is full or has an I/O error`,
        `Free space or repair the storage, and then repeat the failed write with: ${command('resume')}`,
      );
    case 'panicked':
      return problem(`${isPaused} its guest has panicked`, `Reboot it with: ${reboot}`);
    case 'watchdog':
      return problem(
        `${isPaused} its guest's watchdog has expired`,
        `Let it continue with "${command('resume')}", or reboot it with: ${reboot}`,
      );
    case 'internalError':
      return problem(
        `${isPaused} QEMU had an internal error`,
        `See QEMU's log, and reboot it with: ${reboot}`,
      );
    case 'noRecord':
      return problem(
        `the state of "${vm}" is unknown: ${host} owns it, but has no record of its process`,
        `If it still runs, adopt it. Once it runs nowhere: ${shell`dwcp vm stop ${vm} --already-off`}`,
      );
    case 'leaseExpired':
      return problem(
        `"${vm}" may not run on ${host}, because that host cannot renew its lease`,
        `It is paused or frozen, and runs again once ${host} reaches a quorum, unless it has failed over by then`,
      );
    case 'unprotected':
      return problem(
        `"${vm}" would not survive ${host}, although it should be protected`,
        `See why with: ${command('protect')}`,
      );
    case 'other':
      return problem(
        `"${vm}" has a problem that only a later release can describe`,
        `See on ${host}: dwcp status`,
      );
  }
}

export function lostWriteError(vm: string): DwcpError {
  const what = `"${vm}" was ended while it was paused for a failed write, which is now lost`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Its disks are as after a power cut. Fix the storage before it starts again.',
  });
}
