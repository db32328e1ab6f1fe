/** Logs what happens to this host's VMs and to the other hosts. */
import type { Logger } from 'pino';
import type { DwcpNode, GuestStatus, MigrationStatus, NodeEvent } from '../../api.ts';

/** An ended migration may be published again, so its phase is remembered for a while. */
const MIGRATIONS_MAX = 4_096;

/** Logs until the node stops. */
export function logEvents(node: Pick<DwcpNode, 'events$' | 'guests'>, logger: Logger): void {
  const log = new EventLog(logger, node.guests());
  node.events$.subscribe((event) => log.add(event));
}

class EventLog {
  readonly #logger: Logger;
  readonly #guests: Map<string, GuestStatus>;
  readonly #phases = new Map<string, MigrationStatus['phase']>();
  readonly #unreachable = new Set<string>();

  constructor(logger: Logger, guests: readonly GuestStatus[]) {
    this.#logger = logger;
    this.#guests = new Map(guests.map((guest) => [guest.name, guest]));
  }

  add(event: NodeEvent): void {
    if (event.type === 'guest') this.#guest(event.guest, event.status);
    else if (event.type === 'migration') this.#migration(event.status);
    else if (event.type === 'member') this.#member(event);
  }

  #guest(vm: string, now: GuestStatus | null): void {
    const before = this.#guests.get(vm);
    if (now === null) this.#guests.delete(vm);
    else this.#guests.set(vm, now);
    // A migration has lines of its own.
    if ((now ?? before)?.migrationId !== null) return;
    if (now === null) this.#logger.info({ vm }, 'has stopped on this host, or was released');
    else if (now.state === before?.state && now.pid === before.pid) return;
    else if (now.state === 'running' || now.state === 'paused') {
      this.#logger.info({ vm }, `is ${now.state} on this host as process ${now.pid}`);
    }
  }

  #migration(status: MigrationStatus): void {
    const { migrationId, guest: vm, phase, from, to, receipt, error } = status;
    const before = this.#phases.get(migrationId);
    if (phase === before) return;
    this.#phases.set(migrationId, phase);
    const [oldest = ''] = this.#phases.keys();
    if (this.#phases.size > MIGRATIONS_MAX) this.#phases.delete(oldest);

    const logger = this.#logger;
    const fields = { vm, migrationId, ...(error && { code: error.code, hint: error.hint }) };
    const subject = `the migration from ${from} to ${to}`;
    const cause = error === null ? '' : `: ${error.message}`;
    switch (phase) {
      case 'completed': {
        const downtime = receipt ? ` with ${Math.round(receipt.stoppedMs)} ms of downtime` : '';
        return logger.info(fields, `${subject} completed${downtime}`);
      }
      case 'cancelled':
        return logger.info({ vm, migrationId }, `${subject} was cancelled`);
      case 'failed':
        return logger.error(fields, `${subject} failed${cause}`);
      case 'outcomeUnknown':
        return logger.error(fields, `the outcome of ${subject} is not known yet${cause}`);
      default:
        if (before === undefined) logger.info(fields, `${subject} has begun`);
    }
  }

  #member({ host, health }: Extract<NodeEvent, { type: 'member' }>): void {
    if (health === 'dead' && !this.#unreachable.has(host)) {
      this.#unreachable.add(host);
      this.#logger.warn(`${host} is unreachable`);
    } else if (health === 'alive' && this.#unreachable.delete(host)) {
      this.#logger.info(`${host} is reachable again`);
    }
  }
}
