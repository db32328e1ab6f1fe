/**
 * A QEMU VM that an agent manages. Runs the `RunStateTracker` state machine against the process, which
 * outlives the agent.
 */

import type {
  Guest,
  GuestDescription,
  GuestDetails,
  GuestNeeds,
  GuestReference,
  GuestState,
  MemoryPath,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
  VmmGuest,
  WorkloadReport,
} from '../../../ports/hypervisor.ts';
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { VmFault } from '../../../ports/vm-problems.ts';
import type { MigrationSettings, QemuProcess } from '../../../ports/vmm/process.ts';
import type { PostcopyGuest } from '../../../ports/vmm/stream.ts';
import {
  type RunStateEffect,
  type RunStateInput,
  type RunStateTag,
  RunStateTracker,
} from '../../../protocols/qemu/source/run-state.ts';
import { isDisconnection } from '../../../protocols/vmm/machine.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { checkMigratableRunState } from '../../../protocols/vmm/source/prepare.ts';
import { faultOfRunState, parseMigrationInfo } from '../../../protocols/vmm/status.ts';
import { parkedError } from '../../../protocols/vms/parking.ts';
import { type Completion, DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
import { attempt, call, mayRunLater, runSteps, type Steps, tryCall } from '../../../util/steps.ts';
import type { Parking } from '../../process/parking.ts';
import { measureDirtyRate } from '../../vmm/dirty-rate.ts';
import { QemuStorageHandover } from '../../vmm/handover/handover.ts';
import { WRITE_THRESHOLD_EVENT } from '../../vmm/handover/qmp-thresholds.ts';
import { StateMachineRunner } from '../../vmm/machine-runner.ts';
import { qmpSequenceSteps, startQmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import { readFault, unpause, wakeIfAsleep } from '../../vmm/run-state.ts';
import { openOutgoing } from '../source/open.ts';
import type { QemuGuestDependencies } from './dependencies.ts';
import { GuestDescriber } from './describer.ts';
import { MigrationSettingsRestorer } from './settings-restorer.ts';
import { ShutdownWatch } from './shutdown-watch.ts';

export class QemuGuest implements Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  readonly process: QemuProcess;
  readonly parking: Parking;
  readonly settings: MigrationSettingsRestorer;
  readonly handover: QemuStorageHandover;
  readonly vmm: VmmGuest = this;
  readonly details: GuestDetails = this;
  readonly postcopy: PostcopyGuest = this;
  consoles: readonly string[] = [];
  needs: GuestNeeds = { cpu: null, blocker: null };
  readonly #dependencies: QemuGuestDependencies;
  readonly #describer: GuestDescriber;
  readonly #shutdownWatch: ShutdownWatch;
  readonly #runState: RunStateTracker;
  readonly #runner: StateMachineRunner<RunStateTag, RunStateInput, RunStateEffect>;
  #outgoingCount = 0;
  readonly #rollbackWaiters: Completion<void>[] = [];
  /** Counts what may have changed the VM: QEMU's events, and this agent's own operations. */
  #possibleVmChangeCount = 0;
  /** The count at the start of the last `state`, if its answer stays valid until a change. */
  #vmChangeCountAtLastPoll: number | null = null;
  #isFirstPoll = true;
  #pollsInFlight = 0;
  #lastFault: VmFault | null = null;
  readonly #faultWaiters: Completion<VmFault | null>[] = [];
  #hasTpmAdoptionFailed = false;
  #onExit: (error: DwcpError | null) => void = () => {};
  #exitResult: { readonly error: DwcpError | null } | null = null;

  constructor(dependencies: QemuGuestDependencies) {
    const { clock, process } = dependencies;
    this.parking = process.parking;
    this.reference = process.reference;
    this.description = dependencies.description;
    this.process = process;
    this.settings = new MigrationSettingsRestorer(dependencies);
    const { storage, reference } = process;
    this.handover = new QemuStorageHandover({
      vm: reference.name,
      monitor: process,
      storage,
      clock,
    });
    this.#dependencies = dependencies;
    this.#describer = new GuestDescriber(dependencies, this.settings);
    this.#shutdownWatch = new ShutdownWatch(process);
    this.#runState = new RunStateTracker(this.reference.name, process.pauseCause());
    const perform = (effect: RunStateEffect): void => this.#perform(effect);
    this.#runner = new StateMachineRunner({ machine: this.#runState, process, clock, perform });
    this.#runner.listen();
    process.onEvent(({ name }) => {
      if (name !== WRITE_THRESHOLD_EVENT) this.#countPossibleVmChange();
    });
  }

  get isUnchanged(): boolean {
    return !this.parking.isParked && this.#vmChangeCountAtLastPoll === this.#possibleVmChangeCount;
  }

  get hostPageBytes(): number | null {
    return this.description.pageBytes;
  }

  get memory(): MemoryPath | null {
    return this.#describer.memory;
  }

  describe(options: MigrationRequestOptions, done: Completion<GuestDescription>): void {
    this.#run(this.#describer.describe(options), done);
  }

  /**
   * Refreshes the CPU features that the VM needs, and QEMU's reason for refusing migration, if any.
   * Hot-plugging a device can change that reason without any event. Errors are ignored, because
   * every migration checks again before it starts.
   */
  refreshNeeds(done: Completion<void>): void {
    this.#dependencies.inspector.readNeeds(this.needs, (needs) => {
      if (needs.ok) this.needs = needs.value;
      done(succeeded(undefined));
    });
  }

  onExit(listener: (error: DwcpError | null) => void): void {
    this.#onExit = listener;
    // An incoming VM's QEMU may exit before this listener is registered.
    if (this.#exitResult !== null) listener(this.#exitResult.error);
  }

  hasCrashed(done: Completion<boolean | null>): void {
    this.#run(this.#shutdownWatch.hasCrashed(this.#dependencies.clock), done);
  }

  state(done: Completion<GuestState>): void {
    // Read before asking, so that an event that overtakes the answer is not forgotten.
    const changes = this.#possibleVmChangeCount;
    this.#pollsInFlight += 1;
    runSteps(this.#dependencies.clock, this.#state(), (state) => {
      this.#pollsInFlight -= 1;
      for (const waiter of this.#faultWaiters.splice(0))
        waiter(state.ok ? succeeded(this.#lastFault) : state);
      // No event tells that a process was frozen or thawed.
      const isCacheable = state.ok && state.value !== 'fenced';
      this.#vmChangeCountAtLastPoll = isCacheable && this.memory !== null ? changes : null;
      done(state);
    });
  }

  tryMarkCopiesCurrent(done: () => void): void {
    this.#dependencies.disks.recordImagesAsCurrent(done);
  }

  images(done: Completion<readonly OpenImage[]>): void {
    this.#dependencies.inspector.readImages(done);
  }

  /** Always null: dwcp cannot see the workload inside a VM. */
  workload(done: Completion<WorkloadReport | null>): void {
    this.#dependencies.memory.host.later(() => done(succeeded(null)));
  }

  dirtyRate(done: Completion<number>): void {
    this.#run(measureDirtyRate(this.process, this.#dependencies.clock), done);
  }

  lastScanMs(): number {
    return this.#dependencies.memory.lastScanMs?.() ?? 0;
  }

  preflight(options: PreflightOptions<QemuLaunch>, done: Completion<void>): void {
    this.#run(this.#preflight(options), done);
  }

  unfreeze(done: Completion<void>): void {
    this.parking.resume((resumed) => this.#run(this.#unfreeze(), resumed), done);
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#run(this.#finishIncomingPaused(), done);
  }

  /**
   * Records that no migration is in progress, so that dwcp will not undo a later pause or shutdown.
   * The next poll restores QEMU's settings.
   */
  recordImagesAsCurrent(done: Completion<void>): void {
    this.settings.end();
    this.#recordEndOfMigration((recorded) =>
      this.#dependencies.files.placeFilesAndChownImages(() =>
        this.#adoptTpmState((adopted) => done(recorded.ok ? adopted : recorded)),
      ),
    );
  }

  /** The images come first, because the next agent marks them only if the pause cause is not `own`. */
  #recordEndOfMigration(done: Completion<void>): void {
    const outgoingCount = this.#outgoingCount;
    this.#dependencies.disks.recordImagesAsCurrent((marked) => {
      const hasNextBegun = outgoingCount !== this.#outgoingCount;
      done(hasNextBegun ? marked : this.#recordOwnPauseCause(marked));
    });
  }

  /** A failure must not keep the VM paused, and `recordImagesAsCurrent` tries again. */
  beforeResume(done: () => void): void {
    this.#adoptTpmState(done);
  }

  #adoptTpmState(done: Completion<void>): void {
    const { files } = this.#dependencies;
    if (files.adoptTpmState === undefined) return done(succeeded(undefined));
    this.#hasTpmAdoptionFailed = false;
    files.adoptTpmState((adopted) => {
      this.#hasTpmAdoptionFailed = !adopted.ok;
      if (!adopted.ok) this.#countPossibleVmChange();
      done(adopted);
    });
  }

  openOutgoing(options: OutgoingOptions<QemuLaunch>, done: Completion<OutgoingMigration>): void {
    this.#run(this.#openOutgoing(options), done);
  }

  isTransferComplete(done: Completion<boolean>): void {
    this.process.execute('query-migrate', {}, (query) =>
      done(query.ok ? succeeded(parseMigrationInfo(query.value).status === 'completed') : query),
    );
  }

  /** Shares the answer to a `state` that is under way, which spares an idle QEMU a command. */
  fault(done: Completion<VmFault | null>): void {
    if (this.#pollsInFlight > 0) this.#faultWaiters.push(done);
    else runSteps(this.#dependencies.clock, readFault(this.process), done);
  }

  powerOff(done: Completion<void>): void {
    this.#run(this.#powerOff(), done);
  }

  pause(done: Completion<void>): void {
    this.process.execute('stop', {}, (stop) => done(stop.ok ? succeeded(undefined) : stop));
  }

  unpause(done: Completion<void>): void {
    this.#run(this.#unpause(), done);
  }

  kill(done: Completion<void>): void {
    this.#runner.send({ type: 'killing' });
    this.process.kill(done);
  }

  detach(): void {
    this.process.detach();
    this.#runner.send({ type: 'detached' });
  }

  release(done: Completion<void>): void {
    this.#run(this.#stopManaging(), done);
  }

  *#state(): Steps<GuestState> {
    const { process } = this;
    const exitError = process.exitError();
    if (exitError !== null) throw exitError;
    if (process.isFrozen()) return 'fenced';
    if (this.parking.isLatched) return this.parking.presumedState;
    if (this.#isFirstPoll && process.pauseCause() === 'own') this.#restoreSettingsIfDue();
    this.#isFirstPoll = false;
    // A VM that has just arrived needs the processors, and the probe stops it for a moment.
    if (!this.settings.isRestoring) yield* this.#describer.probeRamOnce();
    // Skip these extra QMP queries during a migration, where they could add to the downtime.
    if (!this.settings.isMigrating) yield* call<void>((done) => this.refreshNeeds(done));
    const { running, status } = yield* qmpSequenceSteps(
      process,
      runCommand<{ readonly running: unknown; readonly status: unknown }>('query-status'),
    );
    this.#lastFault = faultOfRunState(String(status));
    const isRunning = running === true;
    this.parking.onPolled(isRunning);
    this.#runner.send({
      type: 'polled',
      runs: isRunning,
      cause: isRunning ? 'own' : process.pauseCause(),
    });
    if (isRunning && this.#hasTpmAdoptionFailed && !this.settings.isMigrating)
      this.#adoptTpmState(() => {});
    return isRunning ? 'running' : 'paused';
  }

  *#unpause(): Steps<void> {
    const { process, clock } = this.#dependencies;
    yield* this.parking.requireUnparked('resume');
    const resume = mayRunLater(qmpSequenceSteps(process, runCommand('cont')));
    yield* unpause(this.reference.name, process, clock, resume);
  }

  *#powerOff(): Steps<void> {
    yield* wakeIfAsleep(this.process, this.#dependencies.clock);
    // A guest may power off as it wakes up.
    if (this.process.exitError() !== null) return;
    yield* qmpSequenceSteps(this.process, runCommand('system_powerdown'));
  }

  *#preflight(options: PreflightOptions<QemuLaunch>): Steps<void> {
    const { inspector, disks } = this.#dependencies;
    const { allowPostcopy, launch, isRepeat } = options;
    const isDirect = allowPostcopy !== true && launch.memory === 'direct';
    const runStateCheck = startQmpSequenceSteps(
      this.process,
      checkMigratableRunState(this.reference.name),
    );
    yield* call<void>((done) => inspector.checkSource(options, isDirect, done));
    yield* runStateCheck;
    if (isRepeat) yield* call<void>((done) => inspector.checkLaunchUnchanged(launch, done));
    else if (options.disks?.length)
      yield* call<void>((done) =>
        this.settings.runUnlessMigrating((onProbed) => disks.probeNbdServer(onProbed), done),
      );
  }

  *#unfreeze(): Steps<void> {
    yield* tryCall<void>((done) => this.#adoptTpmState(done));
    yield* this.#rollBackMigration((done) => this.recordImagesAsCurrent(done));
    // Stop the NBD server that a disk migration may have left. A failure is harmless: the VM runs,
    // and the next migration cleans up.
    yield* tryCall<void>((done) => this.#dependencies.disks.stopNbdServer(done));
  }

  /**
   * Resumes a VM that a migration paused. QEMU's original migration settings are restored only
   * afterwards, so that this adds nothing to the downtime.
   */
  *#rollBackMigration(writeRecord: (done: Completion<void>) => void): Steps<void> {
    try {
      yield* call<void>((done) => {
        this.#rollbackWaiters.push(done);
        this.#runner.send({ type: 'reclaim', cause: this.process.pauseCause() });
      });
    } finally {
      this.settings.end();
    }
    const recorded = yield* tryCall(writeRecord);
    yield* this.settings.restore();
    if (!recorded.ok) throw recorded.error;
  }

  *#finishIncomingPaused(): Steps<Guest> {
    // Removable media can be changed only while the block nodes are active. QEMU before 10 lacks
    // this command, and activates them on resume.
    const blockActivationOutcome = yield* tryCall((done) =>
      this.process.execute('blockdev-set-active', { active: true }, done),
    );
    // Fail if QEMU has died. Reporting success would make the source destroy its copy of the VM,
    // which is then the only one.
    if (!blockActivationOutcome.ok && isDisconnection(blockActivationOutcome.error)) {
      throw this.process.exitError() ?? blockActivationOutcome.error;
    }
    yield* call<void>((done) => this.recordImagesAsCurrent(done));
    yield* this.settings.restore();
    return this;
  }

  *#openOutgoing(options: OutgoingOptions<QemuLaunch>): Steps<OutgoingMigration> {
    yield* this.parking.requireUnparked('migrate');
    // An adoption that a slow disk delays must not take effect after the next owner's.
    yield* tryCall<void>((done) => this.#adoptTpmState(done));
    if (this.#runState.isResumingAfterMigration) {
      const what = `"${this.reference.name}" is still being resumed after its last migration`;
      const hint = 'Its QEMU is slow to answer. Try again once the VM runs.';
      throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
    }
    // A crashed agent may have left the VM paused, which this migration would mistake for an
    // operator's pause. Resuming it is safe: the replicated log has just accepted this migration,
    // which proves that this host owns the VM.
    if (this.process.pauseCause() !== 'own')
      yield* this.#rollBackMigration((done) => done(this.#recordOwnPauseCause()));
    this.#outgoingCount += 1;
    this.#runner.send({ type: 'beginOutgoing' });
    const vm = {
      ...this.#dependencies,
      reclaim: (done: Completion<void>) =>
        this.parking.resume(
          (resumed) =>
            this.#run(
              this.#rollBackMigration((recorded) => this.#recordEndOfMigration(recorded)),
              resumed,
            ),
          done,
        ),
      kill: (done: Completion<void>) => this.kill(done),
    };
    try {
      const settings = yield* call<MigrationSettings>((done) => this.settings.begin(null, done));
      return yield* openOutgoing(vm, { ...this.#describer.found, settings }, options);
    } catch (error) {
      // The migration failed to start, but the VM's run directory may still record it as migrating.
      // The next poll of the VM's state corrects that record.
      this.#runner.send({ type: 'settleAttempted', isDone: false });
      this.settings.end();
      yield* this.settings.restore();
      throw error;
    }
  }

  *#stopManaging(): Steps<void> {
    if (this.parking.isParked) throw parkedError(this.reference.name, 'release');
    yield* this.settings.restore();
    this.#dependencies.files.release();
    this.detach();
  }

  #recordOwnPauseCause(imagesMarked: Outcome<void> = succeeded(undefined)): Outcome<void> {
    const written = attempt(() => this.process.recordPauseCause('own'));
    const recorded = written.ok ? imagesMarked : written;
    this.#runner.send({ type: 'settleAttempted', isDone: recorded.ok });
    this.#countPossibleVmChange();
    return recorded;
  }

  #perform(effect: RunStateEffect): void {
    switch (effect.type) {
      case 'reclaimed':
        for (const done of this.#rollbackWaiters.splice(0)) done(effect.outcome);
        return;
      case 'settle':
        this.recordImagesAsCurrent(() => {});
        return this.#restoreSettingsIfDue();
      case 'restoreSettings':
        return this.#restoreSettingsIfDue();
      case 'checkExit':
        return void this.process.exitError();
      case 'reportExit':
        this.#exitResult = effect;
        return this.#onExit(effect.error);
    }
  }

  #countPossibleVmChange(): void {
    this.#possibleVmChangeCount += 1;
  }

  #restoreSettingsIfDue(): void {
    if (this.settings.isDue) this.#run(this.settings.restore(), () => {});
  }

  #run<T>(steps: Steps<T>, done: Completion<T>): void {
    runSteps(this.#dependencies.clock, steps, (outcome) => {
      this.#countPossibleVmChange();
      done(outcome);
    });
  }
}
