/**
 * The node's part in held migrations: it passes cutovers to their sessions, and ends a hold that
 * stands in the way of a stop or a failover.
 */
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import type { NodeContext, UnblockedStopOrRelease } from '../messages.ts';
import type { MigrationQueue } from './queue.ts';
import { cancelSession, type SessionTable } from './sessions.ts';

const VM_STOP_RETRY_INTERVAL_US = 20_000;
/** How long a stop waits for a cancelled migration to end. A hung QEMU may delay that for ever. */
const CANCEL_TIMEOUT_US = 2_000_000;

export class HeldMigrations {
  readonly #self: string;
  readonly #sessions: SessionTable;
  readonly #queue: MigrationQueue;
  #timerSerial = 0;

  constructor(self: string, sessions: SessionTable, queue: MigrationQueue) {
    this.#self = self;
    this.#sessions = sessions;
    this.#queue = queue;
  }

  cutover(migrationId: string, done: Completion<void>, context: NodeContext): void {
    const session = this.#sessions.findByMigrationId(migrationId);
    const queued = session === undefined ? this.#queue.cutover(migrationId, context) : null;
    if (queued !== null) return context.effect(() => done(queued));
    if (session?.side === 'source' && session.ref.tell({ type: 'cutover', done }) === 'accepted') {
      return;
    }
    const what = `cannot cut over: "${this.#self}" is not sending a migration with the id ${migrationId}`;
    const hint =
      session?.side === 'destination'
        ? `Run the command on its source host, ${session.peer}.`
        : 'See what runs with: dwcp migrations';
    context.effect(() => done(failed(new DwcpError('ERR_DWCP_MIGRATION_UNKNOWN', what, { hint }))));
  }

  /**
   * Cancels the held migration of a VM that is to be stopped, and has the command repeated shortly.
   * Returns false once the stop need not wait any longer.
   */
  postponeStopIfHeld(stop: UnblockedStopOrRelease, context: NodeContext): boolean {
    const { guestName } = stop.command;
    const session = this.#sessions.sourceSessionOf(guestName);
    const stage = session?.holdStage?.() ?? null;
    const { untilUs = context.nowUs() + CANCEL_TIMEOUT_US } = stop;
    if (session === undefined || stage === null) return false;
    if (stage === 'aborting' && context.nowUs() >= untilUs) return false;
    if (stage === 'copying') cancelSession(session, cancelledByStopError(guestName));
    this.#timerSerial += 1;
    context.setTimer(`stop ${this.#timerSerial}`, context.nowUs() + VM_STOP_RETRY_INTERVAL_US, {
      ...stop,
      untilUs,
    });
    return true;
  }

  /** Frees the names and the memory that the held copies of a dead host's VMs take here. */
  cancelHeldMigrationsFrom(host: string, done: Completion<void>, context: NodeContext): void {
    for (const session of this.#sessions.heldSessionsFrom(host)) cancelSession(session);
    context.effect(() => done(succeeded(undefined)));
  }
}

function cancelledByStopError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_CANCELLED', `the migration of "${vm}" was cancelled by a stop`);
}
