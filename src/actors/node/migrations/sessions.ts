/**
 * The migrations to and from this host. Each has a session actor, which is watched until it
 * terminates.
 */

import type { dwcp } from '#wire';
import type { MigrationReceipt } from '../../../api.ts';
import { ABILITIES_BY_GUEST_KIND } from '../../../ports/guest-kinds.ts';
import type { Hypervisor } from '../../../ports/hypervisor.ts';
import { vmNameAndEpoch } from '../../../protocols/migration/destination.ts';
import type { DifferenceMark } from '../../../protocols/migration/difference.ts';
import {
  countTransfers,
  fitOnOneLink,
  type TransferCounts,
} from '../../../protocols/migration/transfers.ts';
import { heldMigrationTransferCount } from '../../../protocols/migration/unholdable.ts';
import type { FrozenCopyStatus } from '../../../protocols/ownership/claim.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, ActorRef } from '../../host/system.ts';
import { failUnreadRequests } from '../../host/unread.ts';
import { migrationIdOfAttempt } from '../../ids.ts';
import { mismatchErrorOf } from '../../migration/comparison.ts';
import { type DestinationMessage, DestinationSession } from '../../migration/destination.ts';
import type {
  DestinationSessionOptions,
  DestinationSpec,
  ReceivedGuest,
} from '../../migration/destination-options.ts';
import type { HeldMigrationStage } from '../../migration/pending-cutovers.ts';
import {
  migrationEndedError,
  type SessionCommand,
  type SessionDependencies,
  type SessionLinkEvent,
  type SessionStatus,
} from '../../migration/shell.ts';
import { type SourceMessage, SourceSession } from '../../migration/source.ts';
import type {
  SourceSessionOptions,
  SourceSessionResult,
  SourceSpec,
} from '../../migration/source-options.ts';
import { NO_PREPARATIONS } from '../../view/view.ts';
import type { GuestTable } from '../guests.ts';
import type { LinkTable } from '../links.ts';
import type { NodeContext } from '../messages.ts';
import { type NodeActorOptions, reportFault } from '../options.ts';

/** The other decisions of a migration are logged at "info". */
const LOG_LEVELS_BY_DECISION: Readonly<Record<string, string>> = {
  different: 'error',
  warning: 'warn',
  round: 'debug',
};

export interface MigrationSession {
  readonly migrationId: string;
  readonly peer: string;
  readonly side: 'source' | 'destination';
  readonly guestName: string;
  readonly ref: ActorRef<SessionCommand>;
  /** True for a source that continues pre-copy rounds from before an agent restart. */
  readonly isResumedPrecopy: boolean;
  readonly done: Completion<MigrationReceipt> | null;
  /**
   * Returns the state of the VM's copy on this host, which is frozen at switchover. Absent for an
   * incoming migration.
   */
  readonly frozenCopyState?: () => FrozenCopyStatus;
  /** Absent for an incoming migration. */
  readonly holdStage?: () => HeldMigrationStage | null;
  /** Absent for an outgoing migration. */
  readonly isBeingVerified?: () => boolean;
  /** The VM that an incoming migration took over after an agent restart. It may be parked. */
  readonly recoveredGuest?: DestinationSessionOptions['recoveredGuest'];
  readonly heldTransferCount?: number;
  readonly transfers: TransferCounts;
}

interface SessionActorBody<M> {
  receive(message: M, context: ActorContext<M>): void;
  stopped(): void;
}

const SESSION_MAILBOX_LIMIT = 4096;

export class SessionTable {
  readonly #options: NodeActorOptions;
  readonly #guests: GuestTable;
  readonly #links: LinkTable;
  readonly #sessions = new Map<string, MigrationSession>();
  /**
   * The ids of migrations that have left the queue but have no session actor yet. They already
   * count against the limit of concurrent migrations.
   */
  readonly #reservedMigrationIds = new Set<string>();

  constructor(options: NodeActorOptions, guests: GuestTable, links: LinkTable) {
    this.#options = options;
    this.#guests = guests;
    this.#links = links;
  }

  /** The migrations that count against the limit of concurrent migrations. */
  get size(): number {
    const active = [...this.#sessions.values()].filter((session) => !this.#isHeldAndIdle(session));
    return active.length + this.#reservedMigrationIds.size;
  }

  /** Whether a held migration only waits, for its cutover or for its link. */
  #isHeldAndIdle({ migrationId, peer }: MigrationSession): boolean {
    const { view } = this.#options;
    return view.isHolding(migrationId) || (view.isHeld(migrationId) && !view.links.has(peer));
  }

  /** The transfers that held migrations keep open to `peer`. */
  heldTransferCountTo(peer: string): number {
    const sessionsWithPeer = [...this.#sessions.values()].filter((each) => each.peer === peer);
    return sessionsWithPeer.reduce((sum, each) => sum + (each.heldTransferCount ?? 0), 0);
  }

  /**
   * Whether a migration that needs these transfers has to wait for others on the link to `peer`.
   * It never waits for holds alone, which may last for hours, or wait for it in turn.
   */
  isLinkFull(peer: string, needed: TransferCounts): boolean {
    const sessionsOnLink = [...this.#sessions.values()].filter((each) => each.peer === peer);
    if (sessionsOnLink.every((each) => this.#isHeldAndIdle(each))) return false;
    return !fitOnOneLink([needed, ...sessionsOnLink.map(({ transfers }) => transfers)]);
  }

  /** The incoming migrations that `peer` holds. */
  heldSessionsFrom(peer: string): readonly MigrationSession[] {
    const { view } = this.#options;
    return [...this.#sessions.values()].filter(
      (each) => each.side === 'destination' && each.peer === peer && view.isHeld(each.migrationId),
    );
  }

  reserveSlot(migrationId: string): void {
    this.#reservedMigrationIds.add(migrationId);
  }

  releaseReservedSlot(migrationId: string): void {
    this.#reservedMigrationIds.delete(migrationId);
  }

  get(migrationId: string): MigrationSession | undefined {
    return this.#sessions.get(migrationId);
  }

  /**
   * Finds a migration's session by the id that the user sees. Each retry has its own id, with a
   * suffix such as `.2` that is ignored here.
   */
  findByMigrationId(migrationId: string): MigrationSession | undefined {
    return [...this.#sessions.values()].find(
      (each) => migrationIdOfAttempt(each.migrationId) === migrationId,
    );
  }

  /** An arrived VM that this agent found without a record of its own, and does not manage yet. */
  recoveredArrivalOf(guestName: string): MigrationSession['recoveredGuest'] {
    return [...this.#sessions.values()].find(
      (session) => session.guestName === guestName && session.recoveredGuest,
    )?.recoveredGuest;
  }

  /** Whether a destination session exists for this guest. */
  isReceiving(guestName: string): boolean {
    return [...this.#sessions.values()].some(
      (session) => session.side === 'destination' && session.guestName === guestName,
    );
  }

  hasSessionOf(guestName: string): boolean {
    return [...this.#sessions.values()].some((session) => session.guestName === guestName);
  }

  /** Whether the VM has arrived here, and is still being compared with its source. */
  isBeingVerified(guestName: string): boolean {
    return [...this.#sessions.values()].some(
      (session) => session.guestName === guestName && session.isBeingVerified?.(),
    );
  }

  sourceSessionOf(guestName: string): MigrationSession | undefined {
    return [...this.#sessions.values()].find(
      (session) => session.side === 'source' && session.guestName === guestName,
    );
  }

  /** Passes a link event to every session with that peer. */
  tellSessionsWithPeer(peer: string, event: SessionLinkEvent): void {
    for (const session of this.#sessions.values()) {
      if (session.peer === peer) session.ref.tell({ type: 'linkEvent', event });
    }
  }

  /** Passes a VM's newly applied ownership state to every session of that VM. */
  tellSessionsOfVm(guestName: string, command: SessionCommand & { type: 'applied' }): void {
    for (const session of this.#sessions.values()) {
      if (session.guestName === guestName) session.ref.tell(command);
    }
  }

  tell(migrationId: string, envelope: dwcp.Envelope): void {
    const event: SessionLinkEvent = { type: 'envelope', envelope };
    this.#sessions.get(migrationId)?.ref.tell({ type: 'linkEvent', event });
  }

  spawnSource(spec: SourceSpec, context: NodeContext, done: MigrationSession['done'] = null): void {
    const { migrationId, guestName } = spec.parameters;
    this.releaseReservedSlot(migrationIdOfAttempt(migrationId));
    if (spec.isResumedPrecopy)
      this.#options.view.recoveredMigrationIds.add(migrationIdOfAttempt(migrationId));
    const managed = this.#guests.get(guestName);
    if (managed !== undefined && spec.guest !== null) managed.migrationId = migrationId;
    const { id } = this.#options;
    const options: SourceSessionOptions = {
      ...spec,
      from: id,
      link: this.#links.get(spec.to),
      maxBandwidth: () => this.#bandwidthLimitTo(spec.to),
      wallMs: this.#options.wallMs,
      hasNewerVmProcess: () => {
        const currentGuest = this.#guests.get(guestName)?.guest ?? spec.guest;
        return currentGuest !== spec.guest || this.isReceiving(guestName);
      },
      ...this.#sessionDependencies(migrationId, guestName, context),
      publish: (status) => this.#publish(status, spec.to),
      onDifferenceFound: differenceReporter(guestName, 'kept', context),
      finished: context.completion((outcome) => ({ type: 'sourceFinished', migrationId, outcome })),
    };
    let session: SourceSession | null = null;
    const begin = (sessionContext: ActorContext<SourceMessage>): SourceSession => {
      session = new SourceSession(options, sessionContext);
      return session;
    };
    const ref = this.#spawn<SourceMessage>(migrationId, begin, context);
    this.#sessions.set(migrationId, {
      migrationId,
      peer: spec.to,
      side: 'source',
      guestName,
      ref,
      isResumedPrecopy: spec.isResumedPrecopy ?? false,
      frozenCopyState: () => session?.copy ?? 'unknown',
      holdStage: () => session?.holdStage ?? null,
      heldTransferCount: heldMigrationTransferCount(spec.parameters),
      transfers: countTransfers(spec.parameters, 'source'),
      done,
    });
  }

  spawnDestination(spec: DestinationSpec, context: NodeContext): void {
    const { migrationId, from, begin } = spec;
    const { id, hypervisors } = this.#options;
    const kind = begin.type === 'asked' ? begin.parameters.guestKind : begin.record.reference.kind;
    const { guestName } = vmNameAndEpoch(begin);
    const hypervisor: Hypervisor | null = hypervisors.get(kind) ?? null;
    const received = context.completion<ReceivedGuest>((outcome) =>
      outcome.ok
        ? { type: 'received', ...outcome.value, migrationId }
        : { type: 'sessionEnded', migrationId: '' },
    );
    const options: DestinationSessionOptions = {
      ...spec,
      to: id,
      hypervisor,
      getEmbedderPreparations: () =>
        ABILITIES_BY_GUEST_KIND[kind].isLive
          ? this.#options.view.embedderPreparations
          : NO_PREPARATIONS,
      bootId: this.#options.endReports?.bootId,
      shouldBootLostArrival: (vm, epoch) => this.#options.view.shouldBootLostArrival(vm, epoch),
      link: this.#links.get(from),
      ...this.#sessionDependencies(migrationId, guestName, context),
      publishStatus: (status) => this.#publish(status, null),
      onDifferenceFound: differenceReporter(guestName, 'arrived', context),
      onGuestReceived: (guest) => received(succeeded(guest)),
      onFinished: context.completion((outcome) => ({
        type: 'destinationFinished',
        migrationId,
        outcome,
      })),
    };
    let session: DestinationSession | null = null;
    const create = (sessionContext: ActorContext<DestinationMessage>): DestinationSession => {
      session = new DestinationSession(options, sessionContext);
      return session;
    };
    const ref = this.#spawn<DestinationMessage>(migrationId, create, context);
    this.#sessions.set(migrationId, {
      migrationId,
      peer: from,
      side: 'destination',
      guestName,
      ref,
      isResumedPrecopy: false,
      isBeingVerified: () => session?.isBeingVerified ?? false,
      recoveredGuest: begin.type === 'arrived' ? spec.recoveredGuest : null,
      transfers: countTransfers(initialParameters(begin), 'destination'),
      done: null,
    });
  }

  /** Handles a source session's result. The session stops itself. */
  sourceFinished(
    migrationId: string,
    outcome: Outcome<SourceSessionResult>,
    context: NodeContext,
  ): void {
    const session = this.#sessions.get(migrationId);
    if (!outcome.ok || session === undefined) return;
    const { result, receipt, willRequeue } = outcome.value;
    const managed = this.#guests.get(session.guestName);
    if (managed?.migrationId === migrationId) {
      if (result.type === 'stayed') this.#guests.onMigrationFailed(session.guestName, context);
      else if (managed.difference !== 'kept') this.#guests.forget(session.guestName);
    }
    if (result.type === 'moved')
      context.effect(() => this.#options.stoppedVms?.noteDeparture(session.guestName));
    const mismatchError = receipt && mismatchErrorOf(receipt);
    if (mismatchError) context.effect(() => reportFault(this.#options, mismatchError));
    const { done } = session;
    if (done === null || willRequeue) return;
    context.effect(() => {
      if (receipt !== null)
        done(succeeded({ ...receipt, migrationId: migrationIdOfAttempt(migrationId) }));
      else if (result.type !== 'moved') done(failed(result.error));
    });
  }

  ended(migrationId: string): void {
    this.#sessions.delete(migrationId);
  }

  #spawn<M extends { readonly type: string }>(
    migrationId: string,
    initialState: (sessionContext: ActorContext<M>) => SessionActorBody<M>,
    context: NodeContext,
  ): ActorRef<M> {
    const ref = context.spawn<SessionActorBody<M>, M>({
      name: `migration-${migrationId}`,
      mailboxLimit: SESSION_MAILBOX_LIMIT,
      initialState,
      behavior: receive,
      onStop: (session) => session.stopped(),
      onUnread: failUnreadRequests(() => migrationEndedError(migrationIdOfAttempt(migrationId))),
    });
    context.watch(ref, () => ({ type: 'sessionEnded', migrationId }));
    return ref;
  }

  /**
   * Publishes a migration's status. `to` is the peer whose bandwidth limit is shown. It is null for
   * an incoming migration, because only the sender has a limit.
   */
  #publish(status: SessionStatus, to: string | null): void {
    const { view } = this.#options;
    const maxBandwidth = to === null ? 0 : this.#bandwidthLimitTo(to);
    const migrationId = migrationIdOfAttempt(status.migrationId);
    const receipt = status.receipt && { ...status.receipt, migrationId };
    view.publish({ ...status, migrationId, receipt, maxBandwidth, isWaiting: false });
  }

  #bandwidthLimitTo(peer: string): number {
    return this.#options.view.bandwidthLimitByPeer.get(peer) ?? 0;
  }

  #sessionDependencies(
    migrationId: string,
    vm: string,
    { self }: NodeContext,
  ): SessionDependencies {
    const { storage, ownership, volumes, log } = this.#options;
    return {
      volumes,
      storage,
      ownership,
      proposeUntilApplied: (command) => void self.tell({ type: 'proposeUntilApplied', command }),
      log: (what, reason) =>
        log({ level: LOG_LEVELS_BY_DECISION[what], vm, migrationId, what }, reason),
    };
  }
}

/** Uses a completion, which a full mailbox cannot drop. */
function differenceReporter(
  guestName: string,
  mark: DifferenceMark,
  context: NodeContext,
): (done?: Completion<void>) => void {
  const report = context.completion<Completion<void> | undefined>((outcome) => {
    return {
      type: 'differenceFound',
      guestName,
      mark,
      done: outcome.ok ? outcome.value : undefined,
    };
  });
  return (done) => report(succeeded(done));
}

/**
 * A migration that was recovered after its switchover has no parameters, and copies no more disks.
 */
function initialParameters(begin: DestinationSpec['begin']): Parameters<typeof countTransfers>[0] {
  if (begin.type === 'asked') return begin.parameters;
  return 'parameters' in begin.record ? begin.record.parameters : {};
}

/** Asks a migration to cancel, and ignores its answer. */
export function cancelSession({ ref }: MigrationSession, reason?: DwcpError): void {
  ref.tell({ type: 'cancel', reason, done: () => {} });
}
