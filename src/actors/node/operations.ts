/** An operator's commands on the migrations of a node: begin, limit, cancel; and on its VMs: stop, resume, release. */

import { END_REASONS, reasonOfStop } from '../../protocols/events/reasons.ts';
import { differenceError } from '../../protocols/migration/difference.ts';
import { countTransfers } from '../../protocols/migration/transfers.ts';
import { tooManyHeldMigrationsError } from '../../protocols/migration/unholdable.ts';
import { guestStateError } from '../../protocols/vms/adoption.ts';
import { parkedError } from '../../protocols/vms/parking.ts';
import { lostWriteError } from '../../protocols/vms/problems.ts';
import { resumeRefusal } from '../../protocols/vms/resume.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { runStepsWithoutClock, type Steps } from '../../util/steps.ts';
import { newDigestKey } from '../ids.ts';
import {
  buildMigrationParameters,
  type DescriptionForMigration,
  describeForMigration,
  firstRoundBytesOf,
} from '../migration/parameters.ts';
import { sourceGoneError } from '../migration/session-errors.ts';
import { tooLateToCancelError } from '../migration/shell.ts';
import type { BandwidthTable } from './bandwidth.ts';
import type { GuestTable } from './guests.ts';
import type { LinkTable } from './links.ts';
import type { ManagedGuest } from './managed-guest.ts';
import type { GuestDescribed, MigrateCommand, NodeContext, NodeMessage } from './messages.ts';
import type { MigrationAdmission } from './migrations/admission.ts';
import type { MigrationQueue } from './migrations/queue.ts';
import type { SessionTable } from './migrations/sessions.ts';
import { type NodeActorOptions, reportFault } from './options.ts';

export interface OperatorCommandsDependencies {
  readonly options: NodeActorOptions;
  readonly guests: GuestTable;
  readonly sessions: SessionTable;
  readonly admission: MigrationAdmission;
  readonly queue: MigrationQueue;
  readonly bandwidth: BandwidthTable;
  readonly links: LinkTable;
  /** The default bandwidth limit of a migration, in bytes per second; 0 is unlimited. */
}

export class OperatorCommands {
  readonly #dependencies: OperatorCommandsDependencies;

  constructor(dependencies: OperatorCommandsDependencies) {
    this.#dependencies = dependencies;
  }

  /** Starts reading the VM's current configuration. `migrate` continues with the result. */
  begin(command: MigrateCommand, context: NodeContext): void {
    const { guestName, migrationId } = command;
    const { options: host, guests, admission } = this.#dependencies;
    const guest = guests.get(guestName)?.guest;
    const stoppedVms = admission.isStoppedVm(command) ? host.stoppedVms : undefined;
    const notManaged = admission.notManagedError.bind(admission, guestName);
    const request = {
      ...command.options,
      nvramNeighbor: host.view.nvramNeighborOf(guestName),
      mayGoDirect: () => host.view.flags.evaluateAndRecord('direct-memory', migrationId),
    };
    const onDescribed = context.completion<DescriptionForMigration>((described) => {
      return { type: 'described', migrationId, described };
    });
    function* describe(): Steps<DescriptionForMigration> {
      const described = stoppedVms ? yield* stoppedVms.register(guestName) : guest;
      if (described === undefined) throw notManaged();
      return yield* describeForMigration(described, request, host);
    }
    context.effect(() =>
      admission.ifRulesAllow(command, onDescribed, (done) =>
        runStepsWithoutClock(describe(), done),
      ),
    );
  }

  /**
   * Starts the migration once the VM's configuration has been read. Whether the migration may begin
   * is checked again, because that may have changed in the meantime.
   */
  migrate({ migrationId, described }: GuestDescribed, context: NodeContext): void {
    const { guests, sessions, admission, queue, bandwidth, links } = this.#dependencies;
    const settings = this.#dependencies.options.view.settings();
    const attempt = queue.activeAttempt(migrationId);
    // The migration was cancelled while the VM's configuration was being read.
    if (attempt === null) return;
    const { command } = attempt;
    const { guestName, options, mayWait = false, done } = command;
    const { to } = options;
    const refusal = admission.refusalToSend(command) ?? (described.ok ? null : described.error);
    const managed = guests.get(guestName);
    if (managed === undefined || refusal !== null) {
      return queue.removeAndFail(
        migrationId,
        refusal ?? admission.notManagedError(guestName),
        context,
      );
    }
    const { guest, epoch } = managed;
    if (!described.ok) return queue.removeAndFail(migrationId, described.error, context);
    const name = { migrationId: attempt.id, transferId: command.transferId, epoch: epoch + 1 };
    const builtParameters = buildMigrationParameters(name, described.value, options, settings);
    if (!builtParameters.ok)
      return queue.removeAndFail(migrationId, builtParameters.error, context);
    const heldMigrationLimitError = tooManyHeldMigrationsError(
      builtParameters.value,
      to,
      sessions.heldTransferCountTo(to),
    );
    if (heldMigrationLimitError !== null)
      return queue.removeAndFail(migrationId, heldMigrationLimitError, context);
    if (
      queue.requeueIfLinkFull(migrationId, countTransfers(builtParameters.value, 'source'), context)
    )
      return;
    const parameters = {
      ...builtParameters.value,
      digestKey: newDigestKey(this.#dependencies.options.random),
    };
    // Beside another migration, a probe of the network would measure only its own share.
    const isAloneOnLink = !bandwidth.hasMigrationTo(to);
    bandwidth.setMigrationLimit(
      parameters.migrationId,
      to,
      options.maxBandwidth ?? settings['migrations.maxBandwidth'],
    );
    if (isAloneOnLink) links.announceTransferSize(to, firstRoundBytesOf(parameters));
    const { reference } = guest;
    const { flags } = this.#dependencies.options.view;
    const profile =
      options.profile ?? (flags.evaluateAndRecord('encoding-v3', migrationId) ? 'v3' : 'v1');
    const { throttlePercentMax = settings['migrations.throttlePercentMax'] } = options;
    const requestedOptions = { ...options, profile, throttlePercentMax };
    sessions.spawnSource(
      { parameters, to, guest, reference, asked: requestedOptions, mayWait },
      context,
      guest.stopped ? this.#onceVmCanStart(guestName, done) : done,
    );
  }

  /** Delays the result of a stopped VM's migration, because the next command may be its start. */
  #onceVmCanStart(vm: string, done: MigrateCommand['done']): MigrateCommand['done'] {
    return (result) =>
      this.#dependencies.options.stoppedVms?.awaitUnregistered(vm, () => done(result));
  }

  release(name: string, done: Completion<void>, context: NodeContext): void {
    const managed = this.#dependencies.guests.get(name);
    if (managed === undefined) return this.#refuseUnmanaged(name, done, context);
    const refusal = refusalToRelease(name, managed);
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    this.#dependencies.guests.release(managed.guest, done, context);
  }

  #refuseUnmanaged(name: string, done: Completion<never>, context: NodeContext): void {
    const error = this.#dependencies.admission.notManagedError(name);
    context.effect(() => done(failed(error)));
  }

  stopGuest(
    { guestName, force, isHostShutdown, done }: NodeMessage & { type: 'stopGuest' },
    context: NodeContext,
  ): void {
    const managed = this.#dependencies.guests.get(guestName);
    if (managed === undefined) return this.#refuseUnmanaged(guestName, done, context);
    const isAborted =
      this.#dependencies.sessions.sourceSessionOf(guestName)?.holdStage?.() === 'aborting';
    const { guest, epoch, migrationId } = managed;
    if (migrationId !== null && !isAborted) {
      const refusal = vmIsMigratingError(`stop "${guestName}"`, migrationId);
      return context.effect(() => done(failed(refusal)));
    }
    if (guest.stopped)
      return context.effect(() =>
        done(failed(guestStateError(`"${guestName}" is in a migration`))),
      );
    if (!force && guest.vmm && guest.parking.isParked)
      return context.effect(() => done(failed(parkedError(guestName, 'shut down'))));
    const ends = isHostShutdown ? null : this.#dependencies.options.endReports;
    if (isHostShutdown) managed.isShuttingDownWithHost = true;
    else managed.isStopping = true;
    const reason = reasonOfStop(force, isHostShutdown === true);
    managed.endReason = reason;
    // The guest may outlive this agent, and the next one must not take its end for a loss.
    const onPowerButtonPressed: Completion<void> = (outcome) =>
      outcome.ok && ends
        ? ends.add(guestName, epoch, 'stopped', reason, () => done(outcome))
        : done(outcome);
    const { vmm } = guest;
    if (!force && vmm) return context.effect(() => vmm.powerOff(onPowerButtonPressed));
    ends?.add(guestName, epoch, 'stopped', reason);
    const { options } = this.#dependencies;
    if (options.view.problems.has(guestName, 'ioError'))
      context.effect(() => reportFault(options, lostWriteError(guestName)));
    // `kill` does not call the exit listener, so send the `killed` message, which removes the
    // VM's records.
    const killed = context.completion<void>((outcome) => {
      if (isHostShutdown && outcome.ok) return { type: 'guestExited', guest };
      return { type: 'killed', guest, outcome, done };
    });
    context.effect(() => guest.kill(killed));
  }

  /**
   * A migration that waits for its destination or its link would not notice the exit, and would
   * keep the VM from restarting.
   */
  cancelMigrationIfVmExited(name: string): void {
    const { guests, sessions } = this.#dependencies;
    if (!guests.get(name)?.hasExited) return;
    const reason = sourceGoneError(name);
    sessions
      .sourceSessionOf(name)
      ?.ref.tell({ type: 'cancel', reason, hasVmExited: true, done: () => {} });
  }

  parkOrUnpark(
    { type, guestName, done }: NodeMessage & { type: 'park' | 'unpark' },
    context: NodeContext,
  ): void {
    const { guests, sessions, options } = this.#dependencies;
    // Its migration would otherwise thaw an arrived VM that the guard takes for parked.
    const guest = guests.get(guestName)?.guest ?? sessions.recoveredArrivalOf(guestName);
    if (!guest) return this.#refuseUnmanaged(guestName, done, context);
    if (type === 'unpark') return context.effect(() => guest.parking.unpark(done));
    const isSwitchoverRecorded = options.view.guests.get(guestName)?.state === 'outcomeUnknown';
    context.effect(() => guest.parking.park(done, isSwitchoverRecorded));
    const reason = parkedError(guestName, 'migrate');
    sessions.sourceSessionOf(guestName)?.ref.tell({ type: 'cancel', reason, done: () => {} });
  }

  /** Memory that arrived different is not saved, because its next start would have forgotten that. */
  saveGuest(
    { guestName: name, ifParked, done }: NodeMessage & { type: 'saveGuest' },
    context: NodeContext,
  ): void {
    const managed = this.#dependencies.guests.get(name);
    const saver = managed?.guest.saver;
    if (!managed || !saver) return this.#refuseUnmanaged(name, done, context);
    const { migrationId, difference } = managed;
    const refuse = (error: DwcpError): void => context.effect(() => done(failed(error)));
    if (migrationId !== null) return refuse(vmIsMigratingError(`save "${name}"`, migrationId));
    if (difference !== null)
      return refuse(differenceError(name, this.#dependencies.options.id, 'arrived'));
    managed.isShuttingDownWithHost = true;
    managed.endReason = END_REASONS.savedAtShutdown;
    if (ifParked === null || !managed.guest.parking.isLatched)
      return context.effect(() => saver.save(done));
    managed.endReason = END_REASONS.parkedAtShutdown;
    const run = { cluster: ifParked.cluster, epoch: managed.epoch };
    context.effect(() => saver.saveParked({ run, leaveGuard: ifParked.leaveGuard }, done));
  }

  resumeGuest(
    { guestName: vm, isHostShutdown, done }: NodeMessage & { type: 'resumeGuest' },
    context: NodeContext,
  ): void {
    const { id: host, ownership, view } = this.#dependencies.options;
    const managed = this.#dependencies.guests.get(vm);
    if (managed === undefined) return this.#refuseUnmanaged(vm, done, context);
    const process = {
      vm,
      host,
      isMigrating: managed.migrationId !== null,
      isFrozen: view.guests.get(vm)?.state === 'fenced' || managed.guest.parking.isLatched,
      problem: view.problems.causeOf(vm),
    };
    const refusal = resumeRefusal(process, ownership.get(vm));
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    if (isHostShutdown) managed.isShuttingDownWithHost = true;
    const { vmm } = managed.guest;
    // Only a difference pauses a built-in test VM.
    context.effect(() => (vmm ? vmm.unpause(done) : done(succeeded(undefined))));
  }

  cancel(
    { migrationId, reason, done }: NodeMessage & { type: 'cancel' },
    context: NodeContext,
  ): void {
    const { queue, sessions } = this.#dependencies;
    if (queue.cancel(migrationId, context)) return context.effect(() => done(succeeded(undefined)));
    const session = sessions.findByMigrationId(migrationId);
    if (session === undefined) {
      const what = `no migration ${migrationId} is running on ${this.#dependencies.options.id}`;
      const error = new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, {
        hint: 'See what runs with: dwcp migrations',
      });
      return context.effect(() => done(failed(error)));
    }
    if (session.ref.tell({ type: 'cancel', reason, done }) === 'accepted') return;
    context.effect(() => done(failed(tooLateToCancelError(migrationId))));
  }

  /** Sets a migration's bandwidth limit. This works only at its source, which does the sending. */
  limit(
    migrationId: string,
    bytesPerSec: number,
    done: Completion<void>,
    context: NodeContext,
  ): void {
    const { queue, sessions } = this.#dependencies;
    // The limit is in force even if it could not be stored, or the session has ended meanwhile.
    const onStored = (): void => done(succeeded(undefined));
    if (queue.limit(migrationId, bytesPerSec, onStored, context)) return;
    const session = sessions.findByMigrationId(migrationId);
    if (session?.side !== 'source') {
      const sourceHostHint =
        session === undefined ? '' : `; run the command on its source host, ${session.peer}`;
      const what = `cannot set the bandwidth limit: this host is not sending a migration with the id ${migrationId}${sourceHostHint}`;
      const hint = 'See what runs with: dwcp migrations';
      const error = new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, { hint });
      return context.effect(() => done(failed(error)));
    }
    this.#dependencies.bandwidth.setMigrationLimit(session.migrationId, session.peer, bytesPerSec);
    if (session.ref.tell({ type: 'limitChanged', bytesPerSec, done: onStored }) !== 'accepted')
      context.effect(onStored);
  }
}

/**
 * Returns why dwcp cannot stop managing the VM while leaving it running ("release" it), or null if
 * it can.
 */
function refusalToRelease(name: string, { guest, migrationId }: ManagedGuest): DwcpError | null {
  if (migrationId !== null) {
    const action = `release "${name}" (leave it running outside the control of dwcp)`;
    return vmIsMigratingError(action, migrationId);
  }
  if (guest.vmm) return null;
  const what = `"${name}" cannot be released (left running outside the control of dwcp): only a dwcp agent can manage this kind of VM`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint: 'Stop the VM instead.' });
}

function vmIsMigratingError(action: string, migrationId: string): DwcpError {
  const what = `cannot ${action} while it is in migration ${migrationId}`;
  const hint = 'Wait until the migration has ended, or cancel it.';
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
}
