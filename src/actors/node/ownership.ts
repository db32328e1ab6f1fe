/**
 * Keeps the node consistent with the replicated log of VM owners. It tells running migrations of
 * changes, aborts migrations that the log lists but this node no longer runs, and kills VMs that
 * this host no longer owns.
 *
 * A notification from the log may be outdated, because a restarted node replays the whole log. So
 * before acting on a VM, the node proposes a query to the log and waits for the applied answer.
 */

import type { Guest } from '../../ports/hypervisor.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import {
  localProcessVerdict,
  otherClusterProcessVerdict,
  ownerQuery,
} from '../../protocols/ownership/custody.ts';
import { DwcpError } from '../../util/errors.ts';
import { isGuestName } from '../../util/input/name.ts';
import { predatesLogRecordKey } from '../compat/data-directory.ts';
import type { GuestTable } from './guests.ts';
import type {
  MigrateCommand,
  NodeContext,
  OwnershipChanged,
  OwnershipConfirmation,
  RetriedCommandAnswer,
} from './messages.ts';
import type { SessionTable } from './migrations/sessions.ts';
import { type NodeActorOptions, reportFault } from './options.ts';
import { killUnresponsiveGuest } from './search.ts';

/** The delay before a command that the replicated log refused is proposed again. */
const PROPOSAL_RETRY_DELAY_US = 1_000_000;
/**
 * New migrations are refused once this many commands are waiting to be applied by the log. This
 * bounds the backlog, since each migration that fails without a quorum adds an abort command.
 */
const PENDING_COMMANDS_MAX = 256;

export class NodeOwnership {
  readonly #options: NodeActorOptions;
  readonly #guests: GuestTable;
  readonly #sessions: SessionTable;
  /** Commands that are retried until applied, keyed by type and by VM or migration. */
  readonly #pendingCommands = new Map<string, OwnershipCommand>();
  /** The keys of the retried commands (`#pendingCommands`) that currently await the log's answer. */
  readonly #inflightCommandKeys = new Set<string>();
  /** VMs with an ownership query that the log has not answered yet. */
  readonly #guestsAwaitingOwnerQuery = new Set<Guest>();
  /**
   * Migration requests, by VM name, that wait until the log has confirmed the VM's owner. The
   * confirmation resumes a paused VM, which would otherwise stay paused for the whole migration.
   */
  readonly #postponedMigrations = new Map<string, MigrateCommand>();
  /** VMs that were started before dwcp had a replicated log, and are not registered in it yet. */
  readonly #vmsPredatingLog: Set<string>;
  /** VMs from before this agent started, until the log has confirmed them. */
  readonly #unconfirmedRecoveredVms: Set<string>;

  constructor(
    options: NodeActorOptions,
    guests: GuestTable,
    sessions: SessionTable,
    context: NodeContext,
  ) {
    this.#options = options;
    this.#guests = guests;
    this.#sessions = sessions;
    this.#vmsPredatingLog = new Set(options.recovery.vmsPredatingLog);
    const { guests: recoveredGuests, unresponsive } = options.recovery;
    this.#unconfirmedRecoveredVms = new Set(
      [...recoveredGuests.map(({ guest }) => guest), ...unresponsive].map(
        ({ reference }) => reference.name,
      ),
    );
    const { ownership } = options;
    const listener = context.listener<Omit<OwnershipChanged, 'type'>>((change) => {
      return { type: 'ownershipChanged', ...change };
    });
    context.effect(() => {
      ownership.onChange((vm, now) => void listener({ vm, now }));
      for (const now of ownership.list()) listener({ vm: now.vm, now });
    });
  }

  /**
   * Returns an error if too many abort commands are waiting for the replicated log, since a new
   * migration might add another. Otherwise null.
   */
  abortBacklogError(): DwcpError | null {
    if (this.#pendingCommands.size < PENDING_COMMANDS_MAX) return null;
    const what = `no new migration can start: ${this.#pendingCommands.size} aborted migrations are waiting for a quorum`;
    return new DwcpError('ERR_DWCP_NO_QUORUM', what, {
      hint: 'Bring back enough voters for a quorum; "dwcp group list" shows them. The unprotected VMs on this host keep running meanwhile.',
    });
  }

  /**
   * Whether a new migration of the VM must wait, because the log has not yet confirmed its owner or
   * still shows an earlier migration. False if the cluster has no leader, since no answer would
   * come.
   */
  isOwnershipUnsettled(guestName: string): boolean {
    const { ownership } = this.#options;
    if (this.#options.view.heldStoppedVms.has(guestName)) return true;
    if (ownership.group().leader === null) return false;
    return (
      this.#isOwnerQueryPending(guestName) || (ownership.get(guestName)?.migration ?? null) !== null
    );
  }

  /**
   * If the replicated log has yet to confirm the VM's owner, postpones the migration and returns
   * true. {@link takePostponedMigration} returns the request once the log has answered.
   */
  postponeIfUnconfirmed(command: MigrateCommand): boolean {
    const { guestName } = command;
    if (!this.#isOwnerQueryPending(guestName) || this.#postponedMigrations.has(guestName))
      return false;
    // Without a leader the ownership query would never be answered. Do not postpone the migration
    // then, so that it fails at once with a "no quorum" error.
    if (this.#options.ownership.group().leader === null) return false;
    this.#postponedMigrations.set(guestName, command);
    return true;
  }

  /** Returns the migration request, if any, that waited for the log to confirm this VM's owner. */
  takePostponedMigration({ guest, outcome }: OwnershipConfirmation): MigrateCommand | null {
    if (!outcome.ok) return null;
    const { name } = guest.reference;
    const command = this.#postponedMigrations.get(name) ?? null;
    this.#postponedMigrations.delete(name);
    return command;
  }

  proposeUntilApplied(command: OwnershipCommand, context: NodeContext): void {
    if (!('vm' in command)) return;
    const subject = command.type === 'abort' ? command.migrationId : command.vm;
    const key = `${command.type} ${subject} ${'epoch' in command ? command.epoch : ''}`;
    if (this.#pendingCommands.has(key)) return;
    this.#pendingCommands.set(key, command);
    this.#propose(key, command, context);
  }

  onCommandAnswer({ key, outcome }: RetriedCommandAnswer, context: NodeContext): void {
    this.#inflightCommandKeys.delete(key);
    // The log refuses to unregister a VM that exited during a migration until that migration has
    // been aborted. Retry such a command later, like one that got no answer.
    const awaitsMigrationAbort =
      outcome.ok && !outcome.value.ok && outcome.value.code === 'migrationPrepared';
    if (!outcome.ok || awaitsMigrationAbort) {
      return context.setTimer('insist', context.nowUs() + PROPOSAL_RETRY_DELAY_US, {
        type: 'retryProposals',
      });
    }
    const command = this.#pendingCommands.get(key);
    this.#pendingCommands.delete(key);
    if (command?.type !== 'unregister') return;
    context.effect(() => this.#options.offRecords.onVmUnregistered(command.vm, command.epoch));
  }

  /** Retries the pending commands. This is safe because they are idempotent. */
  retryPendingCommands(context: NodeContext): void {
    for (const [key, command] of this.#pendingCommands) {
      if (!this.#inflightCommandKeys.has(key)) this.#propose(key, command, context);
    }
  }

  onOwnershipChange({ vm, now }: OwnershipChanged, context: NodeContext): void {
    this.#sessions.tellSessionsOfVm(vm, { type: 'applied', vm: now });
    const managed = this.#guests.get(vm);
    if (now?.owner === this.#options.id) {
      // An operator's claim may have raised the VM's ownership epoch. Take the maximum, because
      // epochs only grow and this notification may be outdated.
      if (managed !== undefined) managed.epoch = Math.max(managed.epoch, now.epoch);
      this.#abortOrphanedMigration(now, context);
      return this.#unregisterIfNameInvalid(now, context);
    }
    if (managed?.migrationId === null) this.requestOwnerConfirmation(managed.guest, context);
  }

  /**
   * Rechecks the owner after a failed migration, because it may have changed during the session.
   */
  onMigrationFailed(name: string, context: NodeContext): void {
    const now = this.#options.ownership.get(name);
    this.onOwnershipChange({ type: 'ownershipChanged', vm: name, now }, context);
  }

  /** Asks the log who owns the guest. The guest is left untouched until the answer is applied. */
  requestOwnerConfirmation(guest: Guest, context: NodeContext): void {
    // `StoppedVmSettler` asks for itself.
    if (this.#guestsAwaitingOwnerQuery.has(guest) || guest.stopped) return;
    this.#guestsAwaitingOwnerQuery.add(guest);
    this.#queryOwner(guest, ownerQuery(guest.reference.name, this.#options.id), context);
  }

  onOwnershipConfirmation(
    { guest, isRegistration, outcome }: OwnershipConfirmation,
    context: NodeContext,
  ): void {
    this.#guestsAwaitingOwnerQuery.delete(guest);
    const { name } = guest.reference;
    const managed = this.#guests.get(name);
    if (managed?.guest !== guest) return;
    if (!outcome.ok) {
      const retryMessage = { type: 'confirmAgain', guest } as const;
      return context.setTimer(
        `confirm ${name}`,
        context.nowUs() + PROPOSAL_RETRY_DELAY_US,
        retryMessage,
      );
    }
    const { id: host, ownership } = this.#options;
    const { vm } = outcome.value;
    // The log is full, or refuses this host. That says nothing about the guest, which keeps running.
    if (vm === null && (isRegistration || !outcome.value.ok)) return;
    const isFromOtherCluster =
      this.#unconfirmedRecoveredVms.has(name) && this.#options.hasChangedCluster?.() === true;
    const copy = {
      host,
      epoch: managed.epoch,
      wasStartedBeforeLog: this.#vmsPredatingLog.has(name),
    };
    const history = ownership.history(name);
    const lastEpoch = history?.lastEpoch ?? ownership.highestRetiredEpoch();
    switch (
      isFromOtherCluster
        ? otherClusterProcessVerdict(host, vm, history)
        : localProcessVerdict(copy, vm, lastEpoch)
    ) {
      case 'keep':
        return vm === null ? undefined : this.#applyConfirmedOwnership(vm, context);
      case 'register':
        this.#guestsAwaitingOwnerQuery.add(guest);
        return this.#queryOwner(guest, { type: 'register', vm: name, host }, context);
      case 'namesake':
        return reportFault(this.#options, duplicateVmNameError(name, vm?.owner ?? ''));
      case 'kill':
        reportFault(this.#options, supersededError(name, vm));
        return this.#guests.killUnownedCopy(name, context);
    }
  }

  /**
   * Kills this host's VMs after the host was removed from the cluster. A host that owns VMs is
   * removed only if an operator asserts that it is off, so its VMs may run elsewhere by now. Two
   * kinds are kept: a VM frozen by a migration, which never resumes by itself and may be the last
   * copy, and a VM not yet registered in the log, which cannot have been started elsewhere.
   */
  removed(vmsToKeep: readonly string[], done: () => void, context: NodeContext): void {
    const { id, view, recovery, hypervisors } = this.#options;
    const mustKill = (name: string): boolean =>
      !vmsToKeep.includes(name) && !this.#vmsPredatingLog.has(name);
    const names = [...view.guests.values()]
      .filter(({ state }) => state !== 'fenced' && state !== 'outcomeUnknown')
      .map(({ name }) => name)
      .filter((name) => mustKill(name) && this.#guests.get(name) !== undefined);
    // These have not answered since the agent started, and it may exit before they do.
    const unresponsive = recovery.unresponsive
      .filter((guest) => guest.type === 'arrival' || guest.freezeRecord === null)
      .map(({ reference }) => reference)
      .filter(({ name }) => mustKill(name) && view.unresponsivePidByVm.has(name));
    let pendingCount = names.length + unresponsive.length;
    if (pendingCount === 0) return context.effect(done);
    const onVmKilled = (): void => {
      pendingCount -= 1;
      if (pendingCount === 0) done();
    };
    for (const name of names) {
      reportFault(this.#options, killedByRemovalError(id, name));
      this.#guests.killUnownedCopy(name, context, onVmKilled);
    }
    for (const reference of unresponsive) {
      reportFault(this.#options, killedByRemovalError(id, reference.name));
      context.effect(() =>
        killUnresponsiveGuest(hypervisors, reference, (killed) => {
          if (!killed.ok) reportFault(this.#options, killed.error);
          onVmKilled();
        }),
      );
    }
  }

  #queryOwner(guest: Guest, command: OwnershipCommand, context: NodeContext): void {
    const isRegistration = command.type === 'register';
    const done = context.completion<OwnershipAnswer>((outcome) => {
      return { type: 'confirmed', guest, isRegistration, outcome };
    });
    context.effect(() => this.#options.ownership.propose([command], null, done));
  }

  #applyConfirmedOwnership(vm: VmOwnership, context: NodeContext): void {
    this.#unconfirmedRecoveredVms.delete(vm.vm);
    this.#guests.onOwnerConfirmed(vm.vm, vm.epoch, context);
    this.#clearPredatesLogMark(vm.vm, context);
    this.#abortOrphanedMigration(vm, context);
  }

  #isOwnerQueryPending(guestName: string): boolean {
    return [...this.#guestsAwaitingOwnerQuery].some(
      ({ reference }) => reference.name === guestName,
    );
  }

  #clearPredatesLogMark(name: string, context: NodeContext): void {
    if (!this.#vmsPredatingLog.delete(name)) return;
    const { log, storage } = this.#options;
    log({ guest: name }, 'registered a VM from an earlier release in the replicated log');
    context.effect(() => storage.remove(predatesLogRecordKey(name), () => {}));
  }

  /**
   * Aborts a migration that the replicated log lists as under way, but that this agent is not
   * running because it restarted or gave up.
   */
  #abortOrphanedMigration({ vm, epoch, migration }: VmOwnership, context: NodeContext): void {
    if (migration === null) return;
    const { migrationId } = migration;
    if (this.#sessions.get(migrationId) !== undefined) return;
    const { id: host } = this.#options;
    const reason = 'its source restarted or gave up on the migration';
    this.proposeUntilApplied({ type: 'abort', vm, epoch, migrationId, host, reason }, context);
  }

  /**
   * Unregisters an invalid VM name, which earlier releases registered before refusing it. No VM
   * ever ran under such a name.
   */
  #unregisterIfNameInvalid({ vm, epoch }: VmOwnership, context: NodeContext): void {
    if (isGuestName(vm)) return;
    this.proposeUntilApplied({ type: 'unregister', vm, host: this.#options.id, epoch }, context);
  }

  #propose(key: string, command: OwnershipCommand, context: NodeContext): void {
    this.#inflightCommandKeys.add(key);
    const done = context.completion<OwnershipAnswer>((outcome) => ({
      type: 'retriedCommandAnswered',
      key,
      outcome,
    }));
    context.effect(() => this.#options.unregisterGate.propose([command], null, done));
  }
}

/**
 * The error for a VM that predates the replicated log and whose name another host has registered.
 * They are different VMs with the same name, so both keep running.
 */
function duplicateVmNameError(name: string, owner: string): DwcpError {
  const what = `two VMs are named "${name}": one has been running on this host since before the cluster kept a shared record of VM names, and host "${owner}" has registered another VM with the same name`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `The VM keeps running but cannot be migrated. Stop either this VM or the one on "${owner}", then restart this agent.`,
  });
}

function supersededError(name: string, vm: VmOwnership | null): DwcpError {
  const now =
    vm === null
      ? 'was taken over by another host and has stopped since'
      : `is owned by "${vm.owner}" now`;
  return new DwcpError(
    'ERR_DWCP_NOT_OWNER',
    `"${name}" ${now}: its process on this host is killed to keep the VM from running twice`,
    {
      hint: 'An operator or automatic failover gave the VM to another host. See who owns it with: dwcp vm list --all',
    },
  );
}

function killedByRemovalError(host: string, vm: string): DwcpError {
  const what = `"${host}" was declared powered off and removed from the cluster, so its process of "${vm}" is killed to keep the VM from running twice`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: 'See which host owns the VM now by running "dwcp vm list --all" on a host of the cluster.',
  });
}
