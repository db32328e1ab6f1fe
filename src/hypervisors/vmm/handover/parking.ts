/** The steps that park a QEMU, whichever driver manages it. */
import type { Clock } from '../../../ports/clock.ts';
import type { ParkedFrom, QemuProcess } from '../../../ports/vmm/process.ts';
import { reacquireImages, releaseImages } from '../../../protocols/vmm/handover/images.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { isPausedByDwcp, runStateOf } from '../../../protocols/vmm/status.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { attempt, call, runSteps, type Steps, sleep, trySteps } from '../../../util/steps.ts';
import type { ParkingSteps } from '../../process/parking.ts';
import { qmpSequenceSteps } from '../run-qmp-sequence.ts';

const MIGRATION_END_TIMEOUT_US = 10_000_000;
const MIGRATION_POLL_INTERVAL_MS = 10;
const UNPARK_RETRY_DELAY_MS = 1_000;

/** A QEMU as its driver reaches it past the latch. */
export interface ParkableQemu
  extends Pick<QemuProcess, 'storage' | 'execute' | 'freeze' | 'thaw' | 'liftThrottle'>,
    Pick<ParkingSteps, 'isFrozen'> {
  /** Outlives the agent. Null unless the VM is parked. */
  parkedFrom(): ParkedFrom | null;
  /** Throws when the disk is full. */
  recordParkedFrom(state: ParkedFrom | null): void;
  /** Cancels any migration. Null while that may still pause or resume the VM, and then whether it runs. */
  settle(): Steps<boolean | null>;
  pause(): Steps<unknown>;
  resume(): Steps<unknown>;
  /** The hypervisor did not answer, and may do so later. */
  isTemporary(error: DwcpError): boolean;
}

export function qemuParkingSteps(vm: string, qemu: ParkableQemu, clock: Clock): ParkingSteps {
  const { storage } = qemu;
  let mustResume = false;

  function* pause(): Steps<void> {
    // A VM that cannot be parked runs on until its deadline, which a renewal may still move.
    yield* call<void>((done) => storage.tpm.requireReleasable(done));
    const deadlineUs = clock.nowUs() + MIGRATION_END_TIMEOUT_US;
    qemu.liftThrottle();
    let isRunning = yield* qemu.settle();
    for (; isRunning === null; isRunning = yield* qemu.settle()) {
      if (clock.nowUs() > deadlineUs)
        throw new DwcpError(
          'ERR_DWCP_TIMEOUT',
          `cannot park "${vm}": a migration or a command does not end`,
        );
      yield* sleep(clock, MIGRATION_POLL_INTERVAL_MS);
    }
    // Recorded first, or the next agent would take the pause for an operator's.
    qemu.recordParkedFrom(isRunning ? 'running' : (qemu.parkedFrom() ?? 'paused'));
    if (isRunning) yield* qemu.pause();
  }

  function* release(): Steps<void> {
    // An earlier attempt may have frozen the swtpm, for which an old QEMU would wait.
    yield* call<void>((done) => storage.tpm.thaw(done));
    yield* qmpSequenceSteps(qemu, releaseImages(vm));
    yield* call<void>((done) => storage.tpm.freeze(done));
  }

  function* confirm(): Steps<void> {
    yield* call<void>((done) => storage.confirmReleased(done));
    if (storage.hasCephClient()) yield* call<void>((done) => storage.thawCephClientOnly(done));
  }

  function* reacquire(): Steps<void> {
    yield* call<void>((done) => storage.tpm.thaw(done));
    qemu.thaw();
    mustResume = false;
    const parkedFrom = qemu.parkedFrom();
    if (parkedFrom === null) return;
    yield* qmpSequenceSteps(qemu, reacquireImages());
    const status = runStateOf(yield* qmpSequenceSteps(qemu, runCommand('query-status')));
    mustResume = parkedFrom === 'running' && isPausedByDwcp(status, 'stopped');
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
    wasParked: qemu.parkedFrom() !== null,
    isFrozen: () => qemu.isFrozen(),
    pause: run(pause),
    release: run(release),
    freeze: (done) => qemu.freeze(done),
    confirm: run(confirm),
    reacquire: run(() => patiently(reacquire())),
    resume: run(() => patiently(resume())),
    forget: () => void attempt(() => qemu.recordParkedFrom(null)),
  };
}
