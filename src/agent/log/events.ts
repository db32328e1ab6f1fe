/** Logs what happens to this host's VMs and to the other hosts. */
import type { Logger } from 'pino';
import type { DwcpNode } from '../../api/node.ts';
import type { GuestStatus, MigrationStatus, NodeEvent } from '../../api.ts';

/** An ended migration may be published again, so its phase is remembered for a while. */
const TRACKED_MIGRATIONS_MAX = 4_096;
/** A domain that shuts down counts as paused until its QEMU has exited. */
const PAUSE_REPORT_DELAY_MS = 5_000;

/** Logs until the node stops. */
export function logEvents(node: Pick<DwcpNode, 'events$' | 'guests'>, logger: Logger): void {
  const log = new EventLog(logger, node.guests());
  node.events$.subscribe((event) => log.add(event));
}

class EventLog {
  readonly #logger: Logger;
  readonly #guests: Map<string, GuestStatus>;
  readonly #phasesByMigration = new Map<string, MigrationStatus['phase']>();
  readonly #unreachableHosts = new Set<string>();

  constructor(logger: Logger, guests: readonly GuestStatus[]) {
    this.#logger = logger;
    this.#guests = new Map(guests.map((guest) => [guest.name, guest]));
  }

  add(event: NodeEvent): void {
    if (event.type === 'guest') this.#logGuestChange(event.guest, event.status);
    else if (event.type === 'migration') this.#logMigrationPhase(event.status);
    else if (event.type === 'member') this.#logMemberHealth(event);
  }

  #logGuestChange(vm: string, current: GuestStatus | null): void {
    const previous = this.#guests.get(vm);
    if (current === null) this.#guests.delete(vm);
    else this.#guests.set(vm, current);
    // A migration has lines of its own.
    if ((current ?? previous)?.migrationId !== null) return;
    if (current === null) this.#logger.info({ vm }, 'has stopped on this host, or was released');
    else if (current.state === previous?.state && current.pid === previous.pid) return;
    else if (current.state === 'running') this.#logIfStill(vm, current);
    else if (current.state === 'paused')
      setTimeout(() => this.#logIfStill(vm, current), PAUSE_REPORT_DELAY_MS).unref();
  }

  #logIfStill(vm: string, { state, pid }: GuestStatus): void {
    const now = this.#guests.get(vm);
    if (now?.state === state && now.pid === pid)
      this.#logger.info({ vm }, `is ${state} on this host as process ${pid}`);
  }

  #logMigrationPhase(status: MigrationStatus): void {
    const { migrationId, guest: vm, phase, from, to, receipt, error } = status;
    const previous = this.#phasesByMigration.get(migrationId);
    if (phase === previous) return;
    this.#phasesByMigration.set(migrationId, phase);
    const [oldestId = ''] = this.#phasesByMigration.keys();
    if (this.#phasesByMigration.size > TRACKED_MIGRATIONS_MAX)
      this.#phasesByMigration.delete(oldestId);

    const logger = this.#logger;
    const fields = { vm, migrationId, ...(error && { code: error.code, hint: error.hint }) };
    const subject = `the migration from ${from} to ${to}`;
    const cause = error === null ? '' : `: ${error.message}`;
    switch (phase) {
      case 'completed': {
        const downtime =
          receipt && !receipt.isStopped
            ? ` with ${Math.round(receipt.stoppedMs)} ms of downtime`
            : '';
        return logger.info(fields, `${subject} completed${downtime}`);
      }
      case 'cancelled':
        return logger.info({ vm, migrationId }, `${subject} was cancelled`);
      case 'failed':
        return logger.error(fields, `${subject} failed${cause}`);
      case 'outcomeUnknown':
        return logger.error(fields, `the outcome of ${subject} is not known yet${cause}`);
      default:
        if (previous === undefined) logger.info(fields, `${subject} has begun`);
    }
  }

  #logMemberHealth({ host, health }: Extract<NodeEvent, { type: 'member' }>): void {
    if (health === 'dead' && !this.#unreachableHosts.has(host)) {
      this.#unreachableHosts.add(host);
      this.#logger.warn(`${host} is unreachable`);
    } else if (health === 'alive' && this.#unreachableHosts.delete(host)) {
      this.#logger.info(`${host} is reachable again`);
    }
  }
}
