/** The node's actor. It dispatches each message to the table or helper that handles it. */

import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import { unreachable } from '../../util/assert.ts';
import { DwcpError, failed, succeeded } from '../../util/errors.ts';
import { receive } from '../host/receive.ts';
import type { SpawnOptions } from '../host/system.ts';
import { migrationIdOfAttempt } from '../ids.ts';
import { PLACEHOLDER_PARAMETERS } from '../migration/parameters.ts';
import { BandwidthTable } from './bandwidth.ts';
import { VmClaimRunner } from './custody/claims.ts';
import { DifferenceResolver } from './custody/differences.ts';
import { StoppedVmSettler } from './custody/stopped-vms.ts';
import { CpuBandwidthGovernor } from './governor.ts';
import { GuestTable } from './guests.ts';
import { LinkTable } from './links.ts';
import type { MigrateCommand, NodeContext, NodeMessage, VmSearchResult } from './messages.ts';
import { MigrationAdmission } from './migrations/admission.ts';
import { DryRuns } from './migrations/dry-run.ts';
import { HeldMigrations } from './migrations/held-migrations.ts';
import { MigrationInbox } from './migrations/inbox.ts';
import { MigrationQueue } from './migrations/queue.ts';
import { SessionTable } from './migrations/sessions.ts';
import { LinkModeTable } from './modes.ts';
import { OperatorCommands } from './operations.ts';
import { type NodeActorOptions, reportFault } from './options.ts';
import { NodeOwnership } from './ownership.ts';
import type { RecoveredNodeState } from './recovery.ts';
import { UnresponsiveVmSearch } from './search.ts';

export type { MigrateCommand, NodeMessage } from './messages.ts';
export type { NodeActorOptions } from './options.ts';

/** Enough for link reports, operator commands, and a few messages per session. */
const NODE_MAILBOX_LIMIT = 16_384;

export function nodeActor(options: NodeActorOptions): SpawnOptions<NodeState, NodeMessage> {
  return {
    name: 'node',
    mailboxLimit: NODE_MAILBOX_LIMIT,
    initialState: (context) => new NodeState(options, context),
    behavior: receive,
    onStop: (state) => state.detach(),
  };
}

export class NodeState {
  readonly #guests: GuestTable;
  readonly #links: LinkTable;
  readonly #sessions: SessionTable;
  readonly #admission: MigrationAdmission;
  readonly #operatorCommands: OperatorCommands;
  readonly #heldMigrations: HeldMigrations;
  readonly #claims: VmClaimRunner;
  readonly #differences: DifferenceResolver;
  readonly #queue: MigrationQueue;
  readonly #stoppedVms: StoppedVmSettler;
  readonly #dryRuns: DryRuns;
  readonly #inbox: MigrationInbox;
  readonly #ownership: NodeOwnership;
  readonly #bandwidth: BandwidthTable;
  readonly #linkModes: LinkModeTable;
  readonly #cpuBandwidthGovernor: CpuBandwidthGovernor | null;
  readonly #unresponsiveSearch: UnresponsiveVmSearch;
  readonly #options: NodeActorOptions;

  constructor(options: NodeActorOptions, context: NodeContext) {
    const proposeUntilApplied = (command: OwnershipCommand, callerContext: NodeContext): void =>
      this.#ownership.proposeUntilApplied(command, callerContext);
    const guests = new GuestTable(options, proposeUntilApplied);
    const links = new LinkTable(options.view);
    const sessions = new SessionTable(options, guests, links);
    const admission = new MigrationAdmission(options, guests, links, sessions);
    this.#options = options;
    this.#guests = guests;
    this.#links = links;
    this.#sessions = sessions;
    this.#admission = admission;
    const bandwidth = new BandwidthTable(options.view, links, options.maxBandwidth ?? 0);
    this.#bandwidth = bandwidth;
    this.#linkModes = new LinkModeTable(options, links, context);
    this.#ownership = new NodeOwnership(options, guests, sessions, context);
    const queue = new MigrationQueue({
      options,
      startedAtUs: context.nowUs(),
      admission,
      sessions,
      isOwnershipUnsettled: (guestName) => this.#ownership.isOwnershipUnsettled(guestName),
      begin: (command, callerContext) => this.#operatorCommands.begin(command, callerContext),
    });
    this.#queue = queue;
    this.#stoppedVms = new StoppedVmSettler(
      options,
      guests,
      (vm) => queue.hasBegun(vm) || sessions.hasSessionOf(vm),
    );
    this.#heldMigrations = new HeldMigrations(options.id, sessions, queue);
    this.#operatorCommands = new OperatorCommands({
      options,
      queue,
      guests,
      sessions,
      admission,
      bandwidth,
      links,
    });
    this.#cpuBandwidthGovernor =
      options.cpuBudget === undefined
        ? null
        : new CpuBandwidthGovernor(options.cpuBudget, options.view.links, bandwidth, context);
    const tables = { guests, links, sessions, admission };
    this.#claims = new VmClaimRunner({ options, ...tables });
    this.#differences = new DifferenceResolver(options, guests);
    this.#dryRuns = new DryRuns(options, tables);
    this.#inbox = new MigrationInbox(options, { ...tables, dryRuns: this.#dryRuns });
    const { hypervisors, recovery, view } = options;
    this.#unresponsiveSearch = new UnresponsiveVmSearch(
      hypervisors,
      view,
      recovery.unresponsive,
      context,
    );
    this.#recover(recovery, context);
  }

  receive(message: NodeMessage, context: NodeContext): void {
    this.#dispatch(message, context);
    this.#stoppedVms.review(context);
  }

  #dispatch(message: NodeMessage, context: NodeContext): void {
    switch (message.type) {
      case 'stoppedVmSettled':
        return this.#stoppedVms.onSettled(message, context);
      case 'linkUp': {
        const { peer, peerRestarted } = message;
        const link = this.#links.onLinkUp(message);
        this.#bandwidth.apply(peer);
        this.#linkModes.apply(peer);
        this.#links.sendPendingTransferSize(peer);
        return this.#sessions.tellSessionsWithPeer(peer, { type: 'linkUp', link, peerRestarted });
      }
      case 'linkDown': {
        const { peer, error, isRefusal = false } = message;
        this.#links.onLinkDown(peer, error);
        return this.#sessions.tellSessionsWithPeer(peer, { type: 'linkDown', error, isRefusal });
      }
      case 'linkStillDown':
        return this.#links.setProblem(message.peer, message.error);
      case 'linkTrouble': {
        const { peer, error } = message;
        this.#links.setProblem(peer, error);
        if (error !== null) reportFault(this.#options, error);
        return this.#sessions.tellSessionsWithPeer(peer, { type: 'dataProblem', error });
      }
      case 'envelope':
        return this.#inbox.route(message.peer, message.envelope, context);
      case 'ownershipChanged':
        return this.#ownership.onOwnershipChange(message, context);
      case 'proposeUntilApplied':
        return this.#ownership.proposeUntilApplied(message.command, context);
      case 'retriedCommandAnswered':
        return this.#ownership.onCommandAnswer(message, context);
      case 'retryProposals':
        return this.#ownership.retryPendingCommands(context);
      case 'confirmed': {
        this.#ownership.onOwnershipConfirmation(message, context);
        const waiting = this.#ownership.takePostponedMigration(message);
        return waiting === null ? undefined : this.#migrate(waiting, context);
      }
      case 'confirmAgain':
        return this.#ownership.requestOwnerConfirmation(message.guest, context);
      case 'adopt':
        return this.#adopt(message, context);
      case 'migrate':
        return this.#migrate(message, context);
      case 'described':
        return this.#operatorCommands.migrate(message, context);
      case 'dryRun':
        return this.#dryRuns.receive(message, context);
      case 'incomingChecked':
        return this.#inbox.checked(message, context);
      case 'cancel':
        return this.#operatorCommands.cancel(message, context);
      case 'cutover':
        return this.#heldMigrations.cutover(message.migrationId, message.done, context);
      case 'dropCopies':
        return this.#heldMigrations.cancelHeldMigrationsFrom(message.from, message.done, context);
      case 'claim':
      case 'claimInput':
      case 'reviewClaims':
        return this.#claims.receive(message, context);
      case 'resolveDifference':
      case 'resumeChecked':
      case 'differenceResolved':
        return this.#differences.receive(message, context);
      case 'linkMode':
        return this.#linkModes.report(message.peer, message.status);
      case 'setLinkMode':
      case 'modesRead':
      case 'modeStored':
        return this.#linkModes.receive(message, context);
      case 'setMaxBandwidth':
        return this.#bandwidth.setPeerLimit(message.peer, message.bytesPerSec);
      case 'setMigrationBandwidth': {
        const { migrationId, bytesPerSec, done } = message;
        return this.#operatorCommands.limit(migrationId, bytesPerSec, done, context);
      }
      case 'searchAgain':
        return this.#unresponsiveSearch.search(message.unresponsive, context);
      case 'searched':
        return this.#onUnresponsiveVmSearched(message, context);
      case 'govern':
        return this.#cpuBandwidthGovernor?.updateBandwidthCaps(context);
      case 'received':
        return this.#guests.received(message, context);
      case 'removed':
        return this.#ownership.removed(message.vmsToKeep ?? [], message.done, context);
      case 'stopGuest':
      case 'release': {
        const onImagesReported = context.completion<void>(() => ({
          type: 'reported',
          command: message,
        }));
        return this.#guests.flushImageReport(
          message.guestName,
          () => onImagesReported(succeeded(undefined)),
          context,
        );
      }
      case 'reported': {
        const { command } = message;
        const { guestName, done } = command;
        if (command.type === 'release')
          return this.#operatorCommands.release(guestName, done, context);
        if (this.#heldMigrations.postponeStopIfHeld(message, context)) return;
        return this.#operatorCommands.stopGuest(command, context);
      }
      case 'park':
      case 'unpark':
        return this.#operatorCommands.parkOrUnpark(message, context);
      case 'saveGuest':
        return this.#operatorCommands.saveGuest(message, context);
      case 'resumeGuest':
        return this.#operatorCommands.resumeGuest(message, context);
      case 'guestExited':
        this.#guests.receive(message, context);
        this.#claims.guestExited(message.guest.reference.name);
        this.#differences.guestExited(message.guest.reference.name, context);
        return this.#operatorCommands.cancelMigrationIfVmExited(message.guest.reference.name);
      case 'differenceFound':
      case 'guestRecorded':
      case 'released':
      case 'killed':
      case 'pollReleased':
      case 'releasedQueried':
      case 'recordRemoved':
      case 'removeRecordAgain':
      case 'headStartOver':
      case 'observed':
      case 'faultChecked':
      case 'confirmedState':
      case 'imagesRead':
      case 'runReported':
      case 'flushLate':
        return this.#guests.receive(message, context);
      case 'poll':
        this.#options.view.setLeader(this.#options.ownership.group());
        this.#queue.advance(context);
        if (!this.#queue.isEmpty) this.#guests.pollLater(context);
        this.#bandwidth.reapplyChangedLimits();
        return this.#guests.receive(message, context);
      case 'sourceFinished':
        return this.#sourceFinished(message, context);
      case 'destinationFinished':
        return this.#destinationFinished(message, context);
      case 'sessionEnded':
        return this.#sessionEnded(message.migrationId, context);
      default:
        return unreachable(message);
    }
  }

  detach(): void {
    this.#guests.detach();
  }

  #adopt({ guest, epoch, done }: NodeMessage & { type: 'adopt' }, context: NodeContext): void {
    const { name } = guest.reference;
    if (!this.#sessions.isReceiving(name)) return this.#guests.adopt(guest, epoch, done, context);
    const error = new DwcpError(
      'ERR_DWCP_GUEST_STATE',
      `cannot add a VM named "${name}": a VM of that name is being migrated to this host`,
      { hint: 'Choose another name, or wait for that migration to end: dwcp migrations' },
    );
    context.effect(() => done(failed(error)));
  }

  #migrate(command: MigrateCommand, context: NodeContext): void {
    const refusal = this.#ownership.abortBacklogError();
    if (refusal !== null) return context.effect(() => command.done(failed(refusal)));
    // Report the VM's disk images to the log before migrating. A recent snapshot may have changed
    // them, and the destination might die before it can report them itself.
    this.#guests.flushImageReport(command.guestName, () => {}, context);
    if (this.#ownership.postponeIfUnconfirmed(command)) return;
    // A VM that stops while its migration waits is not taken along.
    const mayBeStopped = this.#admission.isStoppedVm(command);
    this.#queue.take({ ...command, mayBeStopped }, context);
    if (mayBeStopped) this.#guests.pollLater(context);
  }

  #sessionEnded(migrationId: string, context: NodeContext): void {
    const peer = this.#sessions.get(migrationId)?.peer ?? null;
    const baseMigrationId = migrationIdOfAttempt(migrationId);
    this.#bandwidth.forget(migrationId);
    this.#sessions.ended(migrationId);
    const isWaiting = this.#queue.requeueOrRemoveEnded(baseMigrationId, peer, context);
    if (!isWaiting) this.#options.view.completeMigrationProgress(baseMigrationId);
  }

  #sourceFinished(report: NodeMessage & { type: 'sourceFinished' }, context: NodeContext): void {
    const { migrationId, outcome } = report;
    const session = this.#sessions.get(migrationId);
    if (outcome.ok && outcome.value.willRequeue)
      this.#queue.refused(migrationIdOfAttempt(migrationId));
    this.#sessions.sourceFinished(migrationId, outcome, context);
    if (session !== undefined) this.#differences.guestExited(session.guestName, context);
    const hasVmStayedOnSource = outcome.ok && outcome.value.result.type === 'stayed';
    if (!hasVmStayedOnSource || session === undefined) return;
    this.#ownership.onMigrationFailed(session.guestName, context);
    const managed = this.#guests.get(session.guestName);
    if (managed === undefined) return;
    // A migration that was interrupted by an agent crash may have left the VM paused. Ask the log
    // who owns the VM; it is resumed only if this host still does.
    const mayBePaused = session.isResumedPrecopy || managed.needsResume;
    if (mayBePaused) this.#ownership.requestOwnerConfirmation(managed.guest, context);
  }

  /** Reports a fault if an incoming VM's process failed, because an operator may have to act. */
  #destinationFinished(
    { migrationId, outcome }: NodeMessage & { type: 'destinationFinished' },
    context: NodeContext,
  ): void {
    const name = this.#sessions.get(migrationId)?.guestName;
    // The migration may end within the head start, and its user may need the VM's own settings next.
    if (name !== undefined) this.#guests.receive({ type: 'headStartOver', name }, context);
    if (!outcome.ok || outcome.value.type !== 'refused') return;
    const { error, lostEpoch } = outcome.value;
    if (error.code === 'ERR_DWCP_GUEST_FAILED') reportFault(this.#options, error);
    if (lostEpoch === undefined || name === undefined) return;
    this.#options.endReports?.add(name, lostEpoch, 'hostDown');
    this.#guests.ended(name, lostEpoch, context);
  }

  /**
   * Takes over the VMs and migrations from before the agent restarted. No paused VM is resumed
   * before the log confirms its owner.
   */
  #recover(recovery: RecoveredNodeState, context: NodeContext): void {
    const { id: host, offRecords } = this.#options;
    for (const error of recovery.faults) reportFault(this.#options, error);
    // These VMs have a live process, so delete any stored note that says that they are off. A crash
    // may have left such a note behind.
    for (const { reference } of recovery.unresponsive) offRecords.drop(reference.name);
    for (const { guest } of recovery.guests) offRecords.drop(guest.reference.name);
    for (const name of recovery.off.keys()) {
      const { epoch, isEnded } = offRecords.get(name) ?? { epoch: 0, isEnded: false };
      if (!isEnded) continue;
      this.#ownership.proposeUntilApplied({ type: 'unregister', vm: name, host, epoch }, context);
    }
    this.#guests.watchReleasedVms(context);
    for (const recovered of recovery.guests) this.#guests.manage(recovered, context);
    for (const frozenMigration of recovery.frozenMigrations)
      this.#recoverFrozenMigration(frozenMigration, context);
    for (const arrival of recovery.arrivals) this.#recoverArrivedMigration(arrival, context);
    for (const incoming of recovery.incoming) this.#reattachIncoming(incoming, context);
    for (const outgoing of recovery.outgoing) this.#reattachOutgoing(outgoing, context);
    this.#queue.restore(recovery.waiting, context);
    for (const { guest } of recovery.guests) {
      const managed = this.#guests.get(guest.reference.name);
      if (managed?.migrationId === null) this.#ownership.requestOwnerConfirmation(guest, context);
    }
  }

  /** Completes the recovery of a VM that did not respond at startup. */
  #onUnresponsiveVmSearched(searchResult: VmSearchResult, context: NodeContext): void {
    const { unresponsive } = searchResult;
    const guest = this.#unresponsiveSearch.onSearchResult(searchResult, context);
    if (guest === undefined) return;
    const { name } = unresponsive.reference;
    if (unresponsive.type === 'arrival') {
      return this.#recoverArrivedMigration({ record: unresponsive.record, guest }, context);
    }
    const { epoch, difference, freezeRecord } = unresponsive;
    if (guest !== null) this.#guests.manage({ guest, epoch, difference }, context);
    else if (
      freezeRecord ||
      !this.#guests.keepIfMigratedAway(unresponsive.reference, epoch, context)
    ) {
      this.#options.endReports?.add(name, epoch, 'hostDown');
      this.#guests.ended(name, epoch, context);
    }
    if (freezeRecord !== null)
      this.#recoverFrozenMigration({ record: freezeRecord, guest }, context);
    else if (guest !== null) this.#ownership.requestOwnerConfirmation(guest, context);
  }

  /**
   * Recovers a migration whose source VM was frozen for switchover, and whose outcome was unknown
   * when the agent stopped.
   */
  #recoverFrozenMigration(
    { record, guest }: RecoveredNodeState['frozenMigrations'][number],
    context: NodeContext,
  ): void {
    const { migrationId, guestName, epoch, reference, to, postcopy, isOutdated = false } = record;
    const managed = this.#guests.get(guestName);
    if (managed?.difference === 'kept') {
      // The migration is over. Its id keeps everything but the operator away from the copy.
      managed.migrationId = migrationId;
      return;
    }
    const parameters = {
      ...PLACEHOLDER_PARAMETERS,
      migrationId,
      guestName,
      epoch,
      guestKind: reference.kind,
    };
    const spec = {
      parameters,
      to,
      guest,
      reference,
      isRestoredFrozen: true,
      isPostcopy: postcopy,
      isOutdated,
      hasWritableDisks: record.hasWritableDisks,
    };
    this.#sessions.spawnSource(spec, context);
  }

  /**
   * Recovers an incoming migration that was partly received, so that the source can continue it.
   */
  #reattachIncoming(
    { record, guest }: RecoveredNodeState['incoming'][number],
    context: NodeContext,
  ): void {
    const { from, parameters } = record;
    const { migrationId } = parameters;
    const begin = { type: 'partial', record } as const;
    this.#sessions.spawnDestination({ migrationId, from, begin, recoveredGuest: guest }, context);
  }

  /** Recovers an outgoing migration that was in pre-copy when the agent stopped. */
  #reattachOutgoing(
    { record, guest }: RecoveredNodeState['outgoing'][number],
    context: NodeContext,
  ): void {
    const limit =
      record.asked.maxBandwidth ?? this.#options.view.settings()['migrations.maxBandwidth'];
    this.#bandwidth.setMigrationLimit(record.parameters.migrationId, record.to, limit);
    this.#sessions.spawnSource({ ...record, guest, isResumedPrecopy: true }, context);
  }

  /**
   * Recovers an incoming migration that had fully arrived, and whose source was frozen, when the
   * agent stopped.
   */
  #recoverArrivedMigration(
    { record, guest }: RecoveredNodeState['arrivals'][number],
    context: NodeContext,
  ): void {
    const { migrationId, from } = record;
    const begin = { type: 'arrived', record, isAlive: guest !== null } as const;
    this.#sessions.spawnDestination({ migrationId, from, begin, recoveredGuest: guest }, context);
  }
}
