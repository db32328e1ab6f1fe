/** The VMs that this host manages, with their records. Each is watched for its exit, and polled. */

import type { Guest, GuestReference, WorkloadReport } from '../../ports/hypervisor.ts';
import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import { END_REASONS } from '../../protocols/events/reasons.ts';
import type { DifferenceMark } from '../../protocols/migration/difference.ts';
import type { GuestRecord } from '../../protocols/migration/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { runStepsWithoutClock, startCall } from '../../util/steps.ts';
import type { ReceivedGuest } from '../migration/destination-options.ts';
import { encodeRecordValue } from '../migration/records.ts';
import { reasonOfEndAtShutdown, reportExit } from './custody/exits.ts';
import { migratedAwayFault } from './custody/migrated-away.ts';
import { RELEASE_TIMEOUT_MS, ReleasedVms } from './custody/released-vms.ts';
import { VmRunReporter } from './custody/run-reports.ts';
import { FaultWatch } from './fault-watch.ts';
import { GuestPoller, POLL_INTERVAL_US } from './guest-poller.ts';
import type { GuestState } from './managed-guest.ts';
import { firstFreePollOffsetUs, type ManagedGuest, statusOf } from './managed-guest.ts';
import type {
  DifferenceFound,
  GuestMessage,
  GuestRecorded,
  GuestReleased,
  NodeContext,
  RecordRemoved,
} from './messages.ts';
import { type NodeActorOptions, reportFault } from './options.ts';
import type { RecoveredGuest } from './recovery.ts';

const RECORD_REMOVAL_RETRY_US = 10_000_000;

export type ProposeUntilApplied = (command: OwnershipCommand, context: NodeContext) => void;

export class GuestTable {
  readonly #options: NodeActorOptions;
  readonly #proposeUntilApplied: ProposeUntilApplied;
  readonly #vmRunReporter: VmRunReporter;
  readonly #faults: FaultWatch;
  readonly #poller: GuestPoller;
  readonly #releasedVms: ReleasedVms<NodeContext>;
  readonly #guests = new Map<string, ManagedGuest>();

  constructor(options: NodeActorOptions, proposeUntilApplied: ProposeUntilApplied) {
    this.#options = options;
    this.#proposeUntilApplied = proposeUntilApplied;
    this.#releasedVms = new ReleasedVms(options, proposeUntilApplied);
    const { id, ownership, view, volumes } = options;
    this.#vmRunReporter = new VmRunReporter(id, ownership, view, volumes?.registry);
    this.#faults = new FaultWatch(view);
    this.#poller = new GuestPoller(this.#guests, view, this.#faults, this.#vmRunReporter);
  }

  get(name: string): ManagedGuest | undefined {
    return this.#guests.get(name);
  }

  receive(message: GuestMessage, context: NodeContext): void {
    switch (message.type) {
      case 'guestExited':
        return this.#onExited(message.guest, context);
      case 'headStartOver':
        return this.#poller.endHeadStart(message.name, context);
      case 'guestRecorded':
        return this.#onRecorded(message, context);
      case 'released':
      case 'killed':
        return this.#onReleasedOrKilled(message, context);
      case 'pollReleased':
      case 'releasedQueried':
        return this.#releasedVms.receive(message, context);
      case 'recordRemoved':
        return this.#onRecordRemoved(message, context);
      case 'removeRecordAgain':
        return this.#removeRecordAgain(message.name, message.epoch, context);
      case 'observed':
        if (message.state === 'running') this.#pauseIfDifferent(message.guest, context);
        if (this.#guests.get(message.guest.reference.name)?.awaitsLease)
          this.#resumeUnlessMigrating(message.guest, context);
        this.#askForFaultIfChanged(message.guest, message.state, context);
        return this.#onStateObserved(message.guest, message.state, message.workload);
      case 'faultChecked':
        if (this.#guests.get(message.guest.reference.name)?.guest !== message.guest) return;
        return this.#faults.onAnswer(message);
      case 'differenceFound':
        return this.#markDifferent(message, context);
      case 'confirmedState':
        return message.isRunning ? undefined : this.#resumeUnlessMigrating(message.guest, context);
      case 'poll':
        return this.#poller.pollAll(context);
      default:
        return this.#vmRunReporter.receive(message, context);
    }
  }

  /**
   * Reports the VM's current disk images to the replicated log, and calls `next` once the log has
   * answered or the report has timed out.
   */
  flushImageReport(name: string, next: () => void, context: NodeContext): void {
    const managed = this.#guests.get(name);
    if (managed) this.#vmRunReporter.flush(managed, next, context);
    else context.effect(next);
  }

  /**
   * Starts managing a VM and stores its record. The log must name this host as owner in `epoch`.
   */
  adopt(guest: Guest, epoch: number, done: Completion<string>, context: NodeContext): void {
    const { name } = guest.reference;
    if (this.#guests.has(name)) {
      const error = new DwcpError(
        'ERR_DWCP_GUEST_STATE',
        `cannot add the VM: a VM named "${name}" is already managed here`,
        {
          hint: 'Choose another name, or see the existing VM with: dwcp vm list',
        },
      );
      return context.effect(() => done(failed(error)));
    }
    const onRecorded = context.completion<void>((outcome) => ({
      type: 'guestRecorded',
      guest,
      outcome,
      done,
    }));
    // `#track` deletes the stored note that says that the VM is off. Write the VM's record first,
    // so that a crash in between leaves at least one of the two.
    context.effect(() => this.#store({ reference: guest.reference, epoch }, onRecorded));
    const managed = this.#track(guest, epoch, 'running', context);
    managed.isRecorded = false;
    managed.awaitsLease = guest.parking.isRestored === true;
    this.#poller.pollState(guest, context);
  }

  /**
   * Fails the adoption if the VM's record could not be stored, because a restarted agent would not
   * find the VM.
   */
  #onRecorded({ guest, outcome, done }: GuestRecorded, context: NodeContext): void {
    const { name } = guest.reference;
    if (outcome.ok) {
      const managed = this.#guests.get(name);
      if (managed?.guest === guest) managed.isRecorded = true;
      this.#protectFromOrphanCleanup(guest, context);
      return this.flushImageReport(name, () => done(succeeded(name)), context);
    }
    this.forget(name);
    context.effect(() => {
      // A write that reported failure may still have reached the disk.
      this.#options.storage.remove(`guest/${name}`, () => done(failed(outcome.error)));
    });
  }

  /** Polls go on by themselves only while there are guests. */
  pollLater(context: NodeContext): void {
    if (this.#guests.size === 0) this.#poller.pollLater(context);
  }

  /** Stops managing the guest, which keeps running. */
  release(guest: Guest, done: Completion<void>, context: NodeContext): void {
    const released = context.completion<void>((outcome) => {
      return { type: 'released', guest, outcome, done };
    });
    context.effect(() => guest.vmm?.release(released));
  }

  /** For the VMs that earlier agents released. */
  watchReleasedVms(context: NodeContext): void {
    for (const { vm, epoch } of this.#options.offRecords.listReleasedVms())
      this.#releasedVms.watch(vm, epoch, context);
  }

  #onReleasedOrKilled({ type, guest, outcome, done }: GuestReleased, context: NodeContext): void {
    const { name } = guest.reference;
    const managed = this.#guests.get(name);
    if (!outcome.ok || managed?.guest !== guest) return context.effect(() => done(outcome));
    this.forget(name);
    const { epoch } = managed;
    const { endReports, offRecords, storage } = this.#options;
    if (type === 'released') endReports?.addStopWithoutProcess(name, epoch, { kind: 'release' });
    else endReports?.add(name, epoch, 'stopped', managed.endReason);
    const next = this.#unregisterLater(name, epoch, context, { type, done: () => done(outcome) });
    if (type === 'killed') return this.#recordStop(managed, next, context);
    context.effect(() => {
      offRecords.recordRelease(name, { ...guest.reference, epoch });
      storage.remove(`guest/${name}`, next);
    });
  }

  /**
   * Frees the name of a VM that has exited. The VM's record on disk is replaced by a note that it is
   * off. That note stays until the replicated log has unregistered the VM, even across an agent
   * restart.
   */
  ended(name: string, epoch: number, context: NodeContext): void {
    const next = this.#unregisterLater(name, epoch, context);
    context.effect(() => this.#replaceRecordByOffNote(name, epoch, next));
  }

  #replaceRecordByOffNote(name: string, epoch: number, done: Completion<void>): void {
    this.#options.offRecords.ended(name, epoch);
    this.#options.storage.remove(`guest/${name}`, done);
  }

  /**
   * For a process that this agent saw end, and whose last writes it therefore knows. Completes with
   * the outcome of removing the VM's record, once the samples are logged too, or have failed.
   */
  #recordStop({ guest, epoch }: ManagedGuest, done: Completion<void>, context: NodeContext): void {
    const { volumes } = this.#options;
    context.effect(() => {
      const removal = startCall<void>((removed) =>
        this.#replaceRecordByOffNote(guest.reference.name, epoch, removed),
      );
      const finish = (): void => runStepsWithoutClock(removal, done);
      if (volumes) volumes.recordStop(guest, finish);
      else finish();
    });
  }

  /** For a process that has exited. Returns true if its VM may run elsewhere, and so stays registered. */
  keepIfMigratedAway(reference: GuestReference, epoch: number, context: NodeContext): boolean {
    const { hypervisors, endReports, storage } = this.#options;
    const cause = hypervisors.get(reference.kind)?.exitCauseOf(reference);
    const fault = migratedAwayFault(reference, cause);
    if (fault === null) return false;
    context.effect(() => {
      reportFault(this.#options, fault);
      endReports?.addStopWithoutProcess(reference.name, epoch);
      storage.remove(`guest/${reference.name}`, () => {});
    });
    return true;
  }

  /**
   * Returns the completion for the removal of the VM's record, which then unregisters the VM. In
   * the other order, an agent that restarted in between would kill a released VM, because it kills
   * every recorded VM that the log does not know.
   */
  #unregisterLater(
    name: string,
    epoch: number,
    context: NodeContext,
    command?: RecordRemoved['command'],
  ): Completion<void> {
    return context.completion<void>((outcome) => {
      return { type: 'recordRemoved', name, epoch, outcome, command };
    });
  }

  #onRecordRemoved({ name, epoch, outcome, command }: RecordRemoved, context: NodeContext): void {
    const { id: host, unregisterGate } = this.#options;
    const unregister = { type: 'unregister', vm: name, host, epoch } as const;
    if (!outcome.ok) {
      reportFault(this.#options, outcome.error);
      // The VM stays registered. A restarted agent then manages it again, whereas it would kill a
      // recorded VM that the log does not know.
      if (command?.type === 'released') return context.effect(command.done);
      this.#removeRecordLater(name, epoch, context);
    }
    if (command === undefined) return this.#proposeUntilApplied(unregister, context);
    const { type, done } = command;
    if (type === 'released') {
      // The VM may have been adopted again while its record was being removed.
      if (this.#guests.has(name)) return context.effect(done);
      return this.#releasedVms.watch(name, epoch, context, done);
    }
    this.#proposeUntilApplied(unregister, context);
    // Wait for the log, because the caller may use the name on another host next.
    context.effect(() => unregisterGate.propose([unregister], RELEASE_TIMEOUT_MS, done));
  }

  /** The next agent would take a record that is left for a VM that went down with its host. */
  #removeRecordLater(name: string, epoch: number, context: NodeContext): void {
    const message = { type: 'removeRecordAgain', name, epoch } as const;
    context.setTimer(`remove ${name}`, context.nowUs() + RECORD_REMOVAL_RETRY_US, message);
  }

  #removeRecordAgain(name: string, epoch: number, context: NodeContext): void {
    const { id, ownership } = this.#options;
    const entry = ownership.get(name);
    const hasLaterRun = this.#guests.has(name) || (entry?.owner === id && entry.epoch > epoch);
    if (!hasLaterRun) this.ended(name, epoch, context);
  }

  /**
   * Starts managing a VM that already has a durable record. It is shown as running until the first
   * poll is answered.
   */
  manage({ guest, epoch, difference }: RecoveredGuest, context: NodeContext): void {
    this.#protectFromOrphanCleanup(guest, context);
    const managed = this.#track(guest, epoch, 'running', context);
    if (difference) this.setDifference(managed, difference);
    this.#poller.pollState(guest, context);
  }

  /** Keeps the VM paused, or its copy frozen, until an operator decides. */
  #markDifferent({ guestName, mark, done }: DifferenceFound, context: NodeContext): void {
    const managed = this.#guests.get(guestName);
    if (managed === undefined) return context.effect(() => done?.(succeeded(undefined)));
    this.setDifference(managed, mark);
    this.#pauseIfDifferent(managed.guest, context);
    const stored: Completion<void> = (outcome) => {
      this.#reportFailure(outcome);
      done?.(outcome);
    };
    this.storeRecord(managed, stored, context);
  }

  /** Takes effect at once, and lasts beyond this agent after `storeRecord`. */
  setDifference(managed: ManagedGuest, mark: DifferenceMark | null): void {
    managed.difference = mark;
    const { problems } = this.#options.view;
    problems.set(managed.guest.reference.name, 'arrivedDifferent', mark === 'arrived');
    problems.set(managed.guest.reference.name, 'keptCopy', mark === 'kept');
  }

  /** Repeated whenever the VM is seen running, which covers a failed pause and an agent's crash. */
  #pauseIfDifferent(guest: Guest, context: NodeContext): void {
    const managed = this.#guests.get(guest.reference.name);
    if (managed?.guest === guest && managed.difference === 'arrived')
      context.effect(() => guest.pause(this.#reportFailure));
  }

  readonly #reportFailure: Completion<void> = (outcome) => {
    if (!outcome.ok) reportFault(this.#options, outcome.error);
  };

  /**
   * Marks the VM so that the startup cleanup of orphaned processes never kills it, even if its
   * record is missing because the data directory was emptied or restored from a backup.
   */
  #protectFromOrphanCleanup({ reference }: Guest, context: NodeContext): void {
    context.effect(() => this.#options.hypervisors.get(reference.kind)?.markManaged(reference));
  }

  #track(guest: Guest, epoch: number, state: GuestState, context: NodeContext): ManagedGuest {
    const { name } = guest.reference;
    const { view } = this.#options;
    if (guest.stopped) view.heldStoppedVms.add(name);
    else {
      view.processByVm.set(name, guest.reference);
      view.machineFactsByVm.set(name, guest.description.machine);
    }
    const initialFields = { migrationId: null, hasExited: false, needsResume: false };
    this.pollLater(context);
    const offsetUs = firstFreePollOffsetUs(this.#guests.values(), POLL_INTERVAL_US);
    const managed = {
      guest,
      epoch,
      recordedEpoch: epoch,
      isRecorded: true,
      pollStaggerUs: offsetUs,
      difference: null,
      ...initialFields,
    };
    this.#guests.set(name, managed);
    this.#releasedVms.forget(name);
    context.effect(() => this.#options.offRecords.drop(name));
    const notifyExited = context.listener<null>(() => ({ type: 'guestExited', guest }));
    context.effect(() => guest.onExit(() => void notifyExited(null)));
    this.#onStateObserved(guest, state, null);
    return managed;
  }

  /**
   * Starts managing a VM that was migrated here. The replicated log is told at once that the VM
   * runs, because that entry keeps a claim from resuming the source's frozen copy.
   */
  received({ guest, epoch, state, headStartUs }: ReceivedGuest, context: NodeContext): void {
    this.#protectFromOrphanCleanup(guest, context);
    const managed = this.#track(guest, epoch, state, context);
    this.#poller.pollAfterHeadStart(guest, headStartUs, context);
    this.#vmRunReporter.poll(managed, context);
  }

  /** Drops the guest from the table and the view. The process and the stored record are the caller's concern. */
  forget(name: string): void {
    const managed = this.#guests.get(name);
    if (managed !== undefined) {
      this.setDifference(managed, null);
      this.#faults.forget(managed.guest);
    }
    this.#guests.delete(name);
    this.#options.view.removeGuest(name);
    this.#options.view.processByVm.delete(name);
    this.#options.view.machineFactsByVm.delete(name);
    this.#options.view.vmsExitedInMigration.delete(name);
    this.#options.view.heldStoppedVms.delete(name);
  }

  /**
   * Called when a migration has failed and the VM stays on this host. If the VM's process exited
   * during the migration, the cleanup that was postponed then happens now.
   */
  onMigrationFailed(name: string, context: NodeContext): void {
    const managed = this.#guests.get(name);
    if (managed === undefined) return;
    managed.migrationId = null;
    if (managed.hasExited) this.#onExited(managed.guest, context);
    else this.#recordEpoch(managed, context);
  }

  /**
   * Called once the log confirms this host as owner. Resumes the VM unless it is migrating, because
   * a migration that was interrupted by an agent crash may have left it paused.
   */
  onOwnerConfirmed(name: string, epoch: number, context: NodeContext): void {
    const managed = this.#guests.get(name);
    if (managed === undefined) return;
    managed.epoch = epoch;
    managed.needsResume = managed.migrationId !== null;
    if (managed.needsResume) return;
    this.#recordEpoch(managed, context);
    const { guest } = managed;
    // If the state cannot be read, assume that the VM may be paused.
    const read = context.completion<GuestState>((state) => {
      return { type: 'confirmedState', guest, isRunning: state.ok && state.value === 'running' };
    });
    context.effect(() => guest.state(read));
    // That reading may take in a change, for which the next poll would then not look.
    this.#poller.pollState(guest, context);
  }

  /**
   * Resumes a VM whose ownership the log has confirmed, unless a migration began while QEMU was
   * being asked for its state. Resuming would then cancel that migration, or unfreeze its source
   * VM.
   */
  #resumeUnlessMigrating(guest: Guest, context: NodeContext): void {
    const managed = this.#guests.get(guest.reference.name);
    if (managed?.guest !== guest) return;
    managed.needsResume = managed.migrationId !== null;
    if (managed.needsResume || managed.difference !== null) return;
    managed.awaitsLease =
      guest.parking.isRestored === true &&
      !this.#options.view.mayRestoredVmRun(guest.reference.name, managed.epoch);
    if (!managed.awaitsLease) context.effect(() => guest.unfreeze(this.#reportFailure));
  }

  /** Kills the local copy of a VM that this host no longer owns according to the log. */
  killUnownedCopy(name: string, context: NodeContext, done: () => void = () => {}): void {
    const managed = this.#guests.get(name);
    if (managed === undefined) return;
    const { guest, epoch } = managed;
    this.forget(name);
    context.effect(() => {
      this.#options.reportEvent({ kind: 'kill', vm: name, epoch, reason: END_REASONS.takeover });
      guest.kill((outcome) => {
        if (outcome.ok) return this.#options.storage.remove(`guest/${name}`, done);
        reportFault(this.#options, outcome.error);
        done();
      });
    });
  }

  /** Closes the handles and leaves the VMs running, because VMs outlive their agent. */
  detach(): void {
    for (const { guest } of this.#guests.values()) guest.detach();
  }

  #onExited(guest: Guest, context: NodeContext): void {
    const { name } = guest.reference;
    const managed = this.#guests.get(name);
    if (managed?.guest !== guest) return;
    this.#options.view.removeGuest(name);
    // If the VM is migrating, only note that its process is gone. The `onMigrationFailed` method cleans up
    // later if the migration fails.
    managed.hasExited = true;
    if (managed.migrationId !== null) return void this.#options.view.vmsExitedInMigration.add(name);
    this.forget(name);
    if (this.keepIfMigratedAway(guest.reference, managed.epoch, context)) return;
    const isHostShutdown = this.#options.view.shutdownStage !== null && !managed.isStopping;
    if (isHostShutdown) return this.#onEndedByHostShutdown(managed, context);
    context.effect(() => reportExit(managed, this.#options));
    this.#recordStop(managed, this.#unregisterLater(name, managed.epoch, context), context);
  }

  /**
   * A VM that fails over by fencing stays registered, so that it is restarted if this host does not
   * return. Otherwise the next agent finds its off note, and unregisters it.
   */
  #onEndedByHostShutdown(managed: ManagedGuest, context: NodeContext): void {
    const { guest, epoch } = managed;
    const { name } = guest.reference;
    const { endReports, view, log } = this.#options;
    log({ vm: name }, "has stopped for the host's shutdown");
    endReports?.add(name, epoch, 'hostDown', reasonOfEndAtShutdown(managed, this.#options));
    const next = view.waitsForFencing(name)
      ? () => {}
      : this.#unregisterLater(name, epoch, context);
    this.#recordStop(managed, next, context);
  }

  /**
   * Stores the VM's ownership epoch if it has changed, as it does when the VM is claimed or
   * registered again. With the old epoch, a restarted agent could not unregister the VM.
   */
  #recordEpoch(managed: ManagedGuest, context: NodeContext): void {
    if (managed.epoch !== managed.recordedEpoch) this.storeRecord(managed, () => {}, context);
    context.effect(() => this.#options.offRecords.drop(managed.guest.reference.name));
  }

  storeRecord(managed: ManagedGuest, done: Completion<void>, context: NodeContext): void {
    const { guest, epoch, difference } = managed;
    managed.recordedEpoch = epoch;
    const record = { reference: guest.reference, epoch, ...(difference && { difference }) };
    context.effect(() => this.#store(record, done));
  }

  #store(record: GuestRecord, done: Completion<void>): void {
    const value = encodeRecordValue({ kind: 'guest', value: record });
    this.#options.storage.put(`guest/${record.reference.name}`, value, done);
  }

  /** Not during a migration, whose own pause must stay short. */
  #askForFaultIfChanged(guest: Guest, state: GuestState, context: NodeContext): void {
    const shown = this.#options.view.guests.get(guest.reference.name);
    const hasChanged = shown?.migrationId === null && shown.state !== state;
    if (hasChanged && state !== 'fenced') this.#faults.ask(guest, context);
  }

  #onStateObserved(guest: Guest, state: GuestState, workload: WorkloadReport | null): void {
    const { name } = guest.reference;
    const managed = this.#guests.get(name);
    if (managed?.guest !== guest || guest.stopped) return;
    const { view } = this.#options;
    if (guest.details) view.needsByVm.set(name, guest.details.needs);
    view.setGuestStatus(statusOf(managed, state, workload, view));
  }
}
