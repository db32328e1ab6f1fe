/** What other hosts say about their VMs and migrations. They are asked only while somebody looks. */
import type { DwcpNode } from '../../api/node.ts';
import type { MigrationStatus } from '../../api.ts';
import type { MigrationForwarder } from '../admin/forwarding.ts';
import { collectHostReports, type HostReports } from '../inventory.ts';

const POLL_INTERVAL_MS = 1_000;
/** Longer than a poll that waits for a silent host, so only a time without readers reaches it. */
const OUTDATED_AFTER_MS = 5_000;

export interface OtherHostsAnswers extends HostReports {
  /** The unfinished migrations that other hosts are the source of. */
  readonly outgoing: readonly MigrationStatus[];
}

export class OtherHosts {
  readonly #node: DwcpNode;
  readonly #forwarder: MigrationForwarder;
  #answers: OtherHostsAnswers = { guests: new Map(), defined: [], outgoing: [] };
  #answeredAtMs = Number.NEGATIVE_INFINITY;
  #poll: Promise<void> | null = null;

  constructor(node: DwcpNode, forwarder: MigrationForwarder) {
    this.#node = node;
    this.#forwarder = forwarder;
  }

  /** Returns the last answers at once, and asks for new ones if they are due. */
  latest(): OtherHostsAnswers {
    void this.#pollIfOlderThan(POLL_INTERVAL_MS);
    return this.#answers;
  }

  /** A new reader waits for this, or it would first see what the last one saw, hours ago. */
  whenCurrent(): Promise<void> {
    return this.#pollIfOlderThan(OUTDATED_AFTER_MS);
  }

  async #pollIfOlderThan(ageMs: number): Promise<void> {
    if (performance.now() - this.#answeredAtMs < ageMs) return;
    this.#poll ??= this.#ask()
      // Only a node that is stopping fails, and its web UI closes with it.
      .catch(() => {})
      .finally(() => {
        this.#answeredAtMs = performance.now();
        this.#poll = null;
      });
    await this.#poll;
  }

  async #ask(): Promise<void> {
    const outgoing: MigrationStatus[] = [];
    const reports = await collectHostReports(this.#node, async (host) => {
      const guests = await this.#forwarder.guestsOf(host);
      const isSource = this.#node
        .owners()
        .some(({ owner, movingTo }) => owner === host && movingTo);
      if (host === this.#node.id || !isSource) return guests;
      // The host's VMs are shown even if this second request fails.
      const migrations = await this.#forwarder.migrationsOf(host).catch(() => []);
      outgoing.push(...migrations.filter(({ side }) => side === 'source'));
      return guests;
    });
    this.#answers = { ...reports, outgoing };
  }
}
