/** The steps that park a QEMU, whichever driver manages it. */
import type { Clock } from '../../../ports/clock.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { isRefusal } from '../../../protocols/migration/errors.ts';
import { cancelBlockJobs, closeExports } from '../../../protocols/vmm/handover/image-users.ts';
import { reacquireImages, releaseImages } from '../../../protocols/vmm/handover/images.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { isPausedByDwcp, runStateOf } from '../../../protocols/vmm/status.ts';
import type { FreezeKind } from '../../../protocols/vms/parking.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { call, runSteps, type Steps, sleep, trySteps } from '../../../util/steps.ts';
import type { ParkingSteps } from '../../process/parking.ts';
import { qmpSequenceSteps } from '../run-qmp-sequence.ts';

const JOB_END_TIMEOUT_US = 10_000_000;
const JOB_POLL_INTERVAL_MS = 10;
const UNPARK_RETRY_DELAY_MS = 1_000;

/** A QEMU as its driver reaches it past the latch. */
export interface ParkableQemu
  extends Pick<
    QemuProcess,
    'storage' | 'execute' | 'isFrozen' | 'freeze' | 'thaw' | 'liftThrottle'
  > {
  /** A migration of this agent has frozen it, or has begun to. */
  isFreezingForSwitchover(): boolean;
  /** Called as parking begins, and after it has been undone. Must not wait for a disk. */
  onParkedChanged?(isParked: boolean): void;
  /** Cancels any migration or job of the hypervisor. Null while that may still pause or resume the VM, and then whether it runs. */
  settle(): Steps<boolean | null>;
  pause(): Steps<unknown>;
  resume(): Steps<unknown>;
  /** The hypervisor did not answer, and may do so later. */
  isTemporary(error: DwcpError): boolean;
}

export function qemuParkingSteps(vm: string, qemu: ParkableQemu, clock: Clock): ParkingSteps {
  const { storage } = qemu;
  const record = storage.parkingRecord;
  let mustResume = false;

  function freezeKind(): FreezeKind {
    if (qemu.isFreezingForSwitchover()) return 'drained';
    if (!qemu.isFrozen()) return 'none';
    return record.read()?.isReleased ? 'drained' : 'unexplained';
  }

  function recordRelease(isReleased: boolean): void {
    const progress = record.read();
    if (progress !== null) record.write({ ...progress, isReleased });
  }

  /** Repeats `look` until its answer is not null. */
  function* waitUntil<T>(obstacle: string, look: () => Steps<T | null>): Steps<T> {
    const deadlineUs = clock.nowUs() + JOB_END_TIMEOUT_US;
    while (clock.nowUs() <= deadlineUs) {
      const answer = yield* look();
      if (answer !== null) return answer;
      yield* sleep(clock, JOB_POLL_INTERVAL_MS);
    }
    throw new DwcpError('ERR_DWCP_TIMEOUT', `cannot park "${vm}": ${obstacle}`);
  }

  function* pause(): Steps<void> {
    // An earlier SIGSTOP may be waiting for the guard's thaw, and would then leave QEMU stopped.
    qemu.thaw();
    // A VM that cannot be parked runs on until its deadline, which a renewal may still move.
    yield* call<void>((done) => storage.tpm.requireReleasable(done));
    qemu.liftThrottle();
    const isRunning = yield* waitUntil('a migration, a job or a command does not end', qemu.settle);
    // Recorded first, or the next agent would take the pause for an operator's.
    record.write({
      wasRunning: isRunning || record.read()?.wasRunning === true,
      isReleased: false,
    });
    qemu.onParkedChanged?.(true);
    if (isRunning) yield* qemu.pause();
  }

  function* release(): Steps<void> {
    // An earlier attempt may have frozen the swtpm, for which an old QEMU would wait.
    yield* call<void>((done) => storage.tpm.thaw(done));
    yield* waitUntil('a block job does not end', function* () {
      return (yield* qmpSequenceSteps(qemu, cancelBlockJobs())) ? null : true;
    });
    yield* releaseImagesDespiteExports();
    yield* call<void>((done) => storage.tpm.freeze(done));
    recordRelease(true);
  }

  /** Only a writable export is in the way, and QEMU does not tell which are. */
  function* releaseImagesDespiteExports(): Steps<void> {
    const released = yield* trySteps(qmpSequenceSteps(qemu, releaseImages(vm)));
    if (released.ok) return;
    if (!isRefusal(released.error) || !(yield* qmpSequenceSteps(qemu, closeExports())))
      throw released.error;
    yield* waitUntil('an NBD export does not end', function* () {
      return (yield* qmpSequenceSteps(qemu, closeExports())) ? null : true;
    });
    yield* qmpSequenceSteps(qemu, releaseImages(vm));
  }

  function* confirm(): Steps<void> {
    yield* call<void>((done) => storage.confirmReleased(done));
    if (storage.hasCephClient()) yield* call<void>((done) => storage.thawCephClientOnly(done));
  }

  function* reacquire(): Steps<void> {
    yield* call<void>((done) => storage.tpm.relock(done));
    yield* call<void>((done) => storage.tpm.thaw(done));
    qemu.thaw();
    mustResume = false;
    const progress = record.read();
    if (progress === null) return;
    recordRelease(false);
    yield* qmpSequenceSteps(qemu, reacquireImages());
    const status = runStateOf(yield* qmpSequenceSteps(qemu, runCommand('query-status')));
    mustResume = progress.wasRunning && isPausedByDwcp(status, 'stopped');
  }

  function* resume(): Steps<void> {
    if (mustResume) yield* qemu.resume();
  }

  /** The latch repeats an unparking step that timed out. */
  function* patiently(steps: Steps<void>): Steps<void> {
    const outcome = yield* trySteps(steps);
    if (outcome.ok) return;
    const { error } = outcome;
    if (error.code !== 'ERR_DWCP_TIMEOUT' && !qemu.isTemporary(error)) throw error;
    yield* sleep(clock, UNPARK_RETRY_DELAY_MS);
    throw new DwcpError('ERR_DWCP_TIMEOUT', error.message);
  }

  const run = (steps: () => Steps<void>) => (done: Completion<void>) =>
    runSteps(clock, steps(), done);
  return {
    wasParked: record.read() !== null,
    isRestored: () => record.read()?.isRestored === true,
    freezeKind,
    pause: run(pause),
    release: run(release),
    freeze: (done) => qemu.freeze(done),
    confirm: run(confirm),
    reacquire: run(() => patiently(reacquire())),
    resume: run(() => patiently(resume())),
    forget: () => {
      record.write(null);
      qemu.onParkedChanged?.(false);
    },
  };
}
