/**
 * The queue of outgoing migrations, in request order. A migration begins once both hosts are below
 * their limit of concurrent migrations, and their link has room for its disks. Queued migrations
 * are stored durably and survive an agent restart.
 */
import type { MigrationPhase } from '../../../api.ts';
import { notHeldError } from '../../../protocols/migration/source/hold.ts';
import type { TransferCounts } from '../../../protocols/migration/transfers.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { attemptId } from '../../ids.ts';
import {
  encodeQueuedMigration,
  type QueuedMigrationRecord,
  queuedMigrationKey,
} from '../../migration/records.ts';
import type { MigrateCommand, NodeContext } from '../messages.ts';
import { type NodeActorOptions, reportFault } from '../options.ts';
import {
  concurrentMigrationLimitError,
  type MigrationAdmission,
  noQuorumError,
} from './admission.ts';
import { queuedStatus } from './queued-status.ts';
import type { SessionTable } from './sessions.ts';

/** The maximum length of the queue. It exceeds the number of VMs on any one host. */
export const QUEUED_MIGRATIONS_MAX = 1_000;
/**
 * The delays before a busy destination is asked again. They differ so that two hosts that migrate
 * to each other do not keep colliding.
 */
const LOWER_HOST_ID_RETRY_DELAY_US = 500_000;
const HIGHER_HOST_ID_RETRY_DELAY_US = 800_000;
/**
 * A queued migration tolerates a broken link for at least this long, because links are slow to
 * reconnect after a restart.
 */
const LINK_OUTAGE_GRACE_MS_MIN = 15_000;
/**
 * For this long after the node starts, a requested migration waits for a quorum and for the link to
 * its destination, instead of failing.
 */
const STARTUP_GRACE_US = 10_000_000;

/**
 * The state of a migration in the queue. `running`: it has a session actor, or is about to get one.
 * `refused`: the destination was busy, and the migration will wait again once its session has
 * ended.
 */
type QueueStage = 'waiting' | 'running' | 'refused';

interface QueuedMigration {
  command: MigrateCommand;
  stage: QueueStage;
  /** The position in the queue; earlier requests have smaller numbers. */
  readonly place: number;
  /** The attempt number, from 1. Each refusal by a busy destination adds 1. */
  attempt: number;
  /**
   * True if the migration could not begin at once, so that its status was published and it was
   * stored on disk.
   */
  wasPublishedAsWaiting: boolean;
  /** When the destination or the quorum became unreachable. */
  unreachableSinceUs: number | null;
  /**
   * The migration was requested before the node had connected to the destination for the first
   * time.
   */
  awaitsFirstConnection: boolean;
  /** What the migration needs of its link, if that is why it had to wait. */
  transfers?: TransferCounts;
}

export interface MigrationQueueDependencies {
  readonly options: NodeActorOptions;
  readonly startedAtUs: number;
  readonly admission: MigrationAdmission;
  readonly sessions: SessionTable;
  /**
   * True while the replicated log has not yet confirmed the VM's owner, or still shows an earlier
   * migration of the VM. A new migration must wait until then.
   */
  readonly isOwnershipUnsettled: (guestName: string) => boolean;
  readonly begin: (command: MigrateCommand, context: NodeContext) => void;
}

export class MigrationQueue {
  readonly #dependencies: MigrationQueueDependencies;
  readonly #migrations = new Map<string, QueuedMigration>();
  /** Destinations that are at their migration limit, each with the time to ask it again. */
  readonly #retryAtUsByBusyPeer = new Map<string, number>();
  #nextQueuePosition = 0;

  constructor(dependencies: MigrationQueueDependencies) {
    this.#dependencies = dependencies;
  }

  get isEmpty(): boolean {
    return this.#migrations.size === 0;
  }

  hasBegun(guestName: string): boolean {
    return [...this.#migrations.values()].some(
      ({ command, stage }) => command.guestName === guestName && stage === 'running',
    );
  }

  /** Begins the migration, queues it, or fails `command.done` with the reason. */
  take(command: MigrateCommand, context: NodeContext): void {
    const { migrationId, options } = command;
    const admissionError = this.#dependencies.admission.refusalToSend(command);
    const isLinkOpening =
      this.#dependencies.options.requestLinkIfDown?.(options.to) &&
      admissionError?.code === 'ERR_DWCP_PEER_UNREACHABLE';
    const awaitsFirstConnection =
      !isLinkOpening &&
      admissionError !== null &&
      this.#isTransientStartupError(command, admissionError, context);
    const refusal =
      (isLinkOpening || awaitsFirstConnection ? null : admissionError) ??
      this.#alreadyQueuedError(command);
    if (refusal !== null) return context.effect(() => command.done(failed(refusal)));
    const migration = this.#add(command);
    migration.awaitsFirstConnection = awaitsFirstConnection;
    this.advance(context);
    if (migration.stage !== 'waiting') return;
    const isFull = this.#waitingMigrations().length > QUEUED_MIGRATIONS_MAX;
    if (command.mayWait === true && !isFull)
      return this.#publishAndStoreWaiting(migration, context);
    this.#migrations.delete(migrationId);
    const error = isFull
      ? queueFullError(this.#dependencies.options.id)
      : concurrentMigrationLimitError(this.#dependencies.options);
    context.effect(() => command.done(failed(error)));
  }

  /**
   * Requeues the migrations that were waiting before the agent restarted, in their original order.
   */
  restore(records: readonly QueuedMigrationRecord[], context: NodeContext): void {
    const recordsInQueueOrder = [...records].sort((one, other) => one.place - other.place);
    for (const { place, attempt, ...request } of recordsInQueueOrder) {
      this.#nextQueuePosition = place;
      // The migration had already begun, and the agent died before removing this record.
      if (this.#dependencies.sessions.findByMigrationId(request.migrationId) !== undefined) {
        const { storage } = this.#dependencies.options;
        context.effect(() => storage.remove(queuedMigrationKey(request.migrationId), () => {}));
        continue;
      }
      const migration = this.#add({ type: 'migrate', ...request, mayWait: true, done: () => {} });
      migration.attempt = attempt;
      this.#dependencies.options.view.recoveredMigrationIds.add(request.migrationId);
      this.#publishStatus(migration, 'preflight', null, context);
    }
  }

  /** Begins the migrations that can start now, and fails those that never can. */
  advance(context: NodeContext): void {
    // Small migrations must not overtake a large one for ever.
    const peersWithFullLink = new Set<string>();
    for (const migration of this.#waitingMigrations()) {
      const { migrationId, guestName, options } = migration.command;
      const { isOwnershipUnsettled, sessions, begin } = this.#dependencies;
      const refusal = this.#refusal(migration);
      if (refusal !== null && !this.#shouldKeepWaiting(refusal, migration, context)) {
        this.removeAndFail(migrationId, refusal, context);
      }
      if (refusal !== null) continue;
      migration.unreachableSinceUs = null;
      migration.awaitsFirstConnection = false;
      if (this.#isLinkFull(migration)) peersWithFullLink.add(options.to);
      if (peersWithFullLink.has(options.to) && migration.command.mayWait === true) continue;
      if (!this.#hasCapacityFor(options.to, context) || isOwnershipUnsettled(guestName)) continue;
      // Only this host would learn of a difference, and it cannot pause a VM that has left.
      if (sessions.isBeingVerified(guestName)) continue;
      if (this.#retryAtUsByBusyPeer.has(options.to)) this.#scheduleRetry(options.to, context);
      migration.stage = 'running';
      sessions.reserveSlot(migrationId);
      this.#removeStoredRecord(migration, context);
      begin(migration.command, context);
    }
  }

  /**
   * Returns the request of a migration that has begun, and the id of its current attempt. Returns
   * null if the migration was cancelled meanwhile.
   */
  activeAttempt(
    migrationId: string,
  ): { readonly command: MigrateCommand; readonly id: string } | null {
    const migration = this.#migrations.get(migrationId);
    return migration
      ? { command: migration.command, id: attemptId(migrationId, migration.attempt) }
      : null;
  }

  /**
   * Puts a migration that has begun back in its place, if its link lacks these transfers. How many
   * it needs is known only once the VM has been described.
   */
  requeueIfLinkFull(
    migrationId: string,
    neededTransfers: TransferCounts,
    context: NodeContext,
  ): boolean {
    const migration = this.#migrations.get(migrationId);
    if (
      migration?.command.mayWait !== true ||
      !this.#isLinkFull({ ...migration, transfers: neededTransfers })
    )
      return false;
    migration.stage = 'waiting';
    migration.transfers = neededTransfers;
    this.#dependencies.sessions.releaseReservedSlot(migrationId);
    this.#publishAndStoreWaiting(migration, context);
    this.advance(context);
    return true;
  }

  /** Records that the destination was busy. Returns true if the migration will be retried. */
  refused(migrationId: string): boolean {
    const migration = this.#migrations.get(migrationId);
    if (migration?.command.mayWait !== true) return false;
    migration.stage = 'refused';
    migration.attempt += 1;
    return true;
  }

  /**
   * Called when a migration's session actor has ended. Returns true if the migration was put back
   * in the queue because its destination was busy.
   */
  requeueOrRemoveEnded(migrationId: string, peer: string | null, context: NodeContext): boolean {
    const migration = this.#migrations.get(migrationId);
    if (migration?.stage === 'refused') {
      migration.stage = 'waiting';
      this.#scheduleRetry(migration.command.options.to, context);
      this.#publishAndStoreWaiting(migration, context);
    } else {
      this.#migrations.delete(migrationId);
      if (peer !== null) this.#retryAtUsByBusyPeer.delete(peer);
    }
    this.advance(context);
    return migration?.stage === 'waiting';
  }

  /**
   * Cancels a queued migration. Returns false if the migration is unknown, or is already running
   * and so must be cancelled through its own actor.
   */
  cancel(migrationId: string, context: NodeContext): boolean {
    const migration = this.#migrations.get(migrationId);
    const isRunning =
      migration?.stage === 'running' && this.#dependencies.sessions.findByMigrationId(migrationId);
    if (migration === undefined || isRunning) return false;
    const error = new DwcpError(
      'ERR_DWCP_CANCELLED',
      `the migration of "${migration.command.guestName}" was cancelled before it began`,
      { hint: 'The VM was not touched. Migrate it again if it should still move.' },
    );
    this.removeAndFail(migrationId, error, context);
    return true;
  }

  /**
   * Sets the bandwidth limit for attempts to come. Returns false if a session must apply it too,
   * and otherwise calls `done` after any write of the migration's record.
   */
  limit(
    migrationId: string,
    maxBandwidth: number,
    done: () => void,
    context: NodeContext,
  ): boolean {
    const migration = this.#migrations.get(migrationId);
    if (migration === undefined) return false;
    // A running attempt returns to the queue if its destination is busy, and must keep the limit.
    migration.command = {
      ...migration.command,
      options: { ...migration.command.options, maxBandwidth },
    };
    if (migration.stage === 'waiting') this.#store(migration, context, done);
    else if (this.#dependencies.sessions.findByMigrationId(migrationId) !== undefined) return false;
    else context.effect(done);
    return true;
  }

  /** Lets a held migration that has not begun run like any other. Null if it is not queued. */
  cutover(migrationId: string, context: NodeContext): Outcome<void> | null {
    const migration = this.#migrations.get(migrationId);
    if (migration === undefined) return null;
    const { hold, cutoverAt: _, ...options } = migration.command.options;
    if (hold !== true) return failed(notHeldError(migrationId));
    migration.command = { ...migration.command, options };
    if (migration.stage === 'waiting') this.#publishAndStoreWaiting(migration, context);
    return succeeded(undefined);
  }

  /**
   * Removes a migration from the queue and fails it with `error`. It must have no session actor.
   */
  removeAndFail(migrationId: string, error: DwcpError, context: NodeContext): void {
    const migration = this.#migrations.get(migrationId);
    if (migration === undefined) return;
    this.#migrations.delete(migrationId);
    this.#dependencies.sessions.releaseReservedSlot(migrationId);
    const phase = error.code === 'ERR_DWCP_CANCELLED' ? 'cancelled' : 'failed';
    if (migration.wasPublishedAsWaiting) this.#publishStatus(migration, phase, error, context);
    this.#removeStoredRecord(migration, context);
    context.effect(() => migration.command.done(failed(error)));
  }

  #add(command: MigrateCommand): QueuedMigration {
    const place = this.#nextQueuePosition;
    this.#nextQueuePosition += 1;
    const migration: QueuedMigration = {
      command,
      stage: 'waiting',
      place,
      attempt: 1,
      wasPublishedAsWaiting: false,
      unreachableSinceUs: null,
      awaitsFirstConnection: false,
    };
    this.#migrations.set(command.migrationId, migration);
    return migration;
  }

  #waitingMigrations(): readonly QueuedMigration[] {
    return [...this.#migrations.values()].filter(({ stage }) => stage === 'waiting');
  }

  /** Returns an error if the VM already has a migration in the queue, and null otherwise. */
  #alreadyQueuedError({ guestName, mayWait }: MigrateCommand): DwcpError | null {
    const existingMigration = [...this.#migrations.values()].find(
      (migration) => migration.command.guestName === guestName,
    );
    if (existingMigration === undefined) return null;
    const what = `"${guestName}" is already in migration ${existingMigration.command.migrationId}`;
    const hint = 'See what it waits for with: dwcp migrations';
    return new DwcpError(mayWait ? 'ERR_DWCP_GUEST_STATE' : 'ERR_DWCP_LIMIT', what, { hint });
  }

  /**
   * Why the migration cannot begin now, or null. For a migration that has had to wait in the queue,
   * a cluster without a leader also counts as a reason.
   */
  #refusal({ command, wasPublishedAsWaiting }: QueuedMigration): DwcpError | null {
    const { guestName } = command;
    const refusal = this.#dependencies.admission.refusalToSend(command);
    const { leader, problem } = this.#dependencies.options.ownership.group();
    if (refusal !== null || leader !== null || !wasPublishedAsWaiting) return refusal;
    return noQuorumError(guestName, problem ?? 'the cluster has no leader');
  }

  #hasCapacityFor(to: string, context: NodeContext): boolean {
    return (
      context.nowUs() >= (this.#retryAtUsByBusyPeer.get(to) ?? 0) &&
      !this.#dependencies.admission.isFull()
    );
  }

  #isLinkFull({ command, transfers }: QueuedMigration): boolean {
    return (
      transfers !== undefined &&
      this.#dependencies.sessions.isLinkFull(command.options.to, transfers)
    );
  }

  #scheduleRetry(to: string, context: NodeContext): void {
    const waitUs =
      this.#dependencies.options.id < to
        ? LOWER_HOST_ID_RETRY_DELAY_US
        : HIGHER_HOST_ID_RETRY_DELAY_US;
    this.#retryAtUsByBusyPeer.set(to, context.nowUs() + waitUs);
  }

  /**
   * Whether a queued migration should keep waiting despite this error, because the cause may be
   * temporary. It waits out any link outage that a running migration would survive.
   */
  #shouldKeepWaiting(
    { code }: DwcpError,
    migration: QueuedMigration,
    context: NodeContext,
  ): boolean {
    const { view } = this.#dependencies.options;
    if (view.hasDifference(migration.command.guestName)) return false;
    // The VM is in another migration, or does not respond yet.
    if (
      code === 'ERR_DWCP_GUEST_STATE' ||
      view.unresponsivePidByVm.has(migration.command.guestName)
    )
      return true;
    if (code !== 'ERR_DWCP_PEER_UNREACHABLE' && code !== 'ERR_DWCP_NO_QUORUM') return false;
    if (migration.awaitsFirstConnection) return this.#isInStartupGrace(context);
    migration.unreachableSinceUs ??= context.nowUs();
    const timeoutMs = Math.max(
      LINK_OUTAGE_GRACE_MS_MIN,
      view.settings()['migrations.resumeGraceMs'],
    );
    return context.nowUs() - migration.unreachableSinceUs < timeoutMs * 1000;
  }

  #isTransientStartupError(
    { mayWait, options: { to } }: MigrateCommand,
    { code }: DwcpError,
    context: NodeContext,
  ): boolean {
    const { id, view, ownership } = this.#dependencies.options;
    const isOtherVoter = to !== id && ownership.group().voters.includes(to);
    const isClusterConnecting =
      code === 'ERR_DWCP_NO_QUORUM' || (code === 'ERR_DWCP_PEER_UNREACHABLE' && isOtherVoter);
    return (
      mayWait === true &&
      isClusterConnecting &&
      !view.linkProblemByPeer.has(to) &&
      this.#isInStartupGrace(context)
    );
  }

  #isInStartupGrace(context: NodeContext): boolean {
    return context.nowUs() < this.#dependencies.startedAtUs + STARTUP_GRACE_US;
  }

  #publishAndStoreWaiting(migration: QueuedMigration, context: NodeContext): void {
    this.#publishStatus(migration, 'preflight', null, context);
    this.#store(migration, context);
  }

  #store(
    { command, place, attempt }: QueuedMigration,
    context: NodeContext,
    done?: () => void,
  ): void {
    const { options } = this.#dependencies;
    const record = encodeQueuedMigration({ ...command, place, attempt });
    context.effect(() => {
      options.storage.put(queuedMigrationKey(command.migrationId), record, (stored) => {
        if (!stored.ok) reportFault(options, stored.error);
        done?.();
      });
    });
  }

  #removeStoredRecord(
    { wasPublishedAsWaiting, command }: QueuedMigration,
    context: NodeContext,
  ): void {
    if (!wasPublishedAsWaiting) return;
    const { storage } = this.#dependencies.options;
    context.effect(() => storage.remove(queuedMigrationKey(command.migrationId), () => {}));
  }

  #publishStatus(
    migration: QueuedMigration,
    phase: MigrationPhase,
    error: DwcpError | null,
    context: NodeContext,
  ): void {
    migration.wasPublishedAsWaiting = true;
    const { id: from, view } = this.#dependencies.options;
    const waitReason = this.#waitReason(migration.command);
    const status = queuedStatus(migration.command, { from, phase, waitReason, error }, view);
    context.effect(() => view.publish(status));
  }

  #waitReason({ guestName, options: { to } }: MigrateCommand): string {
    const { options, sessions } = this.#dependencies;
    if (sessions.isBeingVerified(guestName)) return "the VM's last migration is being verified";
    if (options.view.heldStoppedVms.has(guestName)) return "the VM's last migration is ending";
    const isBlockedByFullLink = this.#waitingMigrations().some(
      (each) => each.command.options.to === to && this.#isLinkFull(each),
    );
    if (isBlockedByFullLink) return `the link to "${to}" carries as many disks as it can`;
    if (this.#retryAtUsByBusyPeer.has(to)) return `"${to}" is busy with other migrations`;
    return `"${options.id}" is at its limit of concurrent migrations`;
  }
}

function queueFullError(id: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `${QUEUED_MIGRATIONS_MAX} migrations are already queued on "${id}"`,
    {
      hint: 'Wait for some of them to end: dwcp migrations',
    },
  );
}
