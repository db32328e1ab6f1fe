/** A QEMU behind its parking latch. Every command and signal of the driver goes through here. */
import type { Clock } from '../../../ports/clock.ts';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { HandoverStorageControl } from '../../../ports/storage-handover.ts';
import type { QemuProcess, QmpArguments, Throttle } from '../../../ports/vmm/process.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import {
  isLiveRunState,
  isMigrationOver,
  isPostcopy,
  parseMigrationInfo,
  runStateOf,
} from '../../../protocols/vmm/status.ts';
import type { Completion } from '../../../util/errors.ts';
import type { Steps } from '../../../util/steps.ts';
import { Parking } from '../../process/parking.ts';
import { type ParkableQemu, qemuParkingSteps } from '../../vmm/handover/parking.ts';
import { qmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';

export class LatchedProcess implements QemuProcess {
  readonly parking: Parking;
  readonly reference: GuestReference;
  readonly storage: HandoverStorageControl;
  readonly onEvent: QemuProcess['onEvent'] = (listener) => this.#qemu.onEvent(listener);
  readonly onExit: QemuProcess['onExit'] = (listener) => this.#qemu.onExit(listener);
  readonly exitError: QemuProcess['exitError'] = () => this.#qemu.exitError();
  readonly isFrozen: QemuProcess['isFrozen'] = () => this.#qemu.isFrozen();
  readonly liftThrottle: QemuProcess['liftThrottle'] = () => this.#qemu.liftThrottle();
  readonly kill: QemuProcess['kill'] = (done) => this.#qemu.kill(done);
  readonly detach: QemuProcess['detach'] = () => this.#qemu.detach();
  readonly logTail: QemuProcess['logTail'] = () => this.#qemu.logTail();
  readonly pauseCause: QemuProcess['pauseCause'] = () => this.#qemu.pauseCause();
  readonly recordPauseCause: QemuProcess['recordPauseCause'] = (cause) =>
    this.#qemu.recordPauseCause(cause);
  readonly guardIgnoreShared: NonNullable<QemuProcess['guardIgnoreShared']> = () =>
    this.#qemu.guardIgnoreShared?.();
  readonly #qemu: QemuProcess;
  #isFreezing = false;

  constructor(qemu: QemuProcess, clock: Clock, later: (run: () => void) => void) {
    this.#qemu = qemu;
    this.reference = qemu.reference;
    this.storage = qemu.storage;
    const { name } = qemu.reference;
    const isFreezingForSwitchover = (): boolean => this.#isFreezing;
    const steps = qemuParkingSteps(name, { ...parkable(qemu), isFreezingForSwitchover }, clock);
    this.parking = new Parking(name, steps, later);
    // A frozen swtpm would never notice that its QEMU is gone.
    qemu.onExit(() => this.parking.isParked && qemu.storage.tpm.kill(() => {}));
  }

  get hasDeliveredAllEvents(): boolean {
    return this.#qemu.hasDeliveredAllEvents ?? false;
  }

  execute(command: string, args: QmpArguments, done: Completion<unknown>): void {
    if (this.parking.admits(done)) this.#qemu.execute(command, args, done);
  }

  throttle(throttle: Throttle, done: Completion<void>): void {
    if (this.parking.admits(done)) this.#qemu.throttle(throttle, done);
  }

  freeze(done: Completion<void>): void {
    if (!this.parking.admits(done)) return;
    this.#isFreezing = true;
    this.#qemu.freeze(done);
  }

  thaw(): void {
    if (this.parking.isLatched) return;
    this.#isFreezing = false;
    this.#qemu.thaw();
  }
}

function parkable(qemu: QemuProcess): Omit<ParkableQemu, 'isFreezingForSwitchover'> {
  const ask = (command: string): Steps<unknown> => qmpSequenceSteps(qemu, runCommand(command));
  return {
    storage: qemu.storage,
    execute: (command, args, done) => qemu.execute(command, args, done),
    freeze: (done) => qemu.freeze(done),
    thaw: () => qemu.thaw(),
    liftThrottle: () => qemu.liftThrottle(),
    isFrozen: () => qemu.isFrozen(),
    *settle() {
      const migration = parseMigrationInfo(yield* ask('query-migrate'));
      const status = runStateOf(yield* ask('query-status'));
      // Cancelling post-copy would lose the VM.
      if (isPostcopy(migration)) return isLiveRunState(status);
      if (isMigrationOver(migration))
        return status === 'finish-migrate' ? null : isLiveRunState(status);
      if (migration.status !== 'cancelling') yield* ask('migrate_cancel');
      return null;
    },
    pause: () => ask('stop'),
    resume: () => ask('cont'),
    isTemporary: ({ code }) => code === 'ERR_DWCP_LIMIT',
  };
}
