/** Reads why QEMU has paused a VM, and ends such a pause or a guest's sleep. */

import type { Clock } from '../../ports/clock.ts';
import type { VmFault } from '../../ports/vm-problems.ts';
import type { QemuProcess } from '../../ports/vmm/process.ts';
import { runCommand } from '../../protocols/vmm/qmp-sequence.ts';
import {
  faultOfRunState,
  isLiveRunState,
  isResumableRunState,
  runStateOf,
} from '../../protocols/vmm/status.ts';
import { DwcpError } from '../../util/errors.ts';
import { shell } from '../../util/shell.ts';
import { type Steps, sleep } from '../../util/steps.ts';
import { qmpSequenceSteps } from './run-qmp-sequence.ts';

type Monitor = Pick<QemuProcess, 'execute'>;

/** A guest ignores its power button while it wakes up. */
const WAKE_UP_MS = 3_000;
/** How long the repeated write of a resumed VM is given to fail again. */
const WRITE_RETRY_MS = 500;

export function* readFault(qemu: Monitor): Steps<VmFault | null> {
  return faultOfRunState(yield* readRunState(qemu));
}

/** Wakes a guest that has suspended itself to RAM. */
export function* wakeIfAsleep(qemu: Monitor, clock: Clock): Steps<void> {
  if ((yield* readRunState(qemu)) !== 'suspended') return;
  yield* qmpSequenceSteps(qemu, runCommand('system_wakeup'));
  yield* sleep(clock, WAKE_UP_MS);
}

/** `resume` is the driver's way to send `cont`. */
export function* unpause(
  vm: string,
  qemu: Monitor,
  clock: Clock,
  resume: Steps<unknown>,
): Steps<void> {
  const status = yield* readRunState(qemu);
  if (status === 'suspended') yield* qmpSequenceSteps(qemu, runCommand('system_wakeup'));
  if (isLiveRunState(status)) return;
  if (!isResumableRunState(status)) throw notResumableError(vm, status);
  yield* resume;
  if (faultOfRunState(status) !== 'ioError') return;
  yield* sleep(clock, WRITE_RETRY_MS);
  if ((yield* readFault(qemu)) === 'ioError') throw pausedAgainError(vm);
}

function* readRunState(qemu: Monitor): Steps<string> {
  return runStateOf(yield* qmpSequenceSteps(qemu, runCommand('query-status')));
}

export function notResumableError(vm: string, status: string): DwcpError {
  const what = `"${vm}" is in the state "${status}", from which dwcp resumes no VM`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `Find out what paused it, or end it with: ${shell`dwcp vm stop ${vm} --force`}`,
  });
}

function pausedAgainError(vm: string): DwcpError {
  const what = `"${vm}" was paused again at once: its storage is still full, or still has an I/O error`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Its write is kept. Free space or repair the storage, and resume it again.',
  });
}
