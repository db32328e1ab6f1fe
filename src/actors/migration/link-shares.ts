/** Divides a link's known rate among the migrations that are sending over it, as its engine does. */
import type { BulkLink } from '../../ports/transport.ts';

/** A migration that sends says so with each sample of its progress, several times in this period. */
const SENDER_TIMEOUT_US = 1_000_000;

export class LinkShares {
  readonly #bulk: Pick<BulkLink, 'codecPolicy'>;
  readonly #lastSentUsByMigration = new Map<string, number>();

  constructor(bulk: Pick<BulkLink, 'codecPolicy'>) {
    this.#bulk = bulk;
  }

  /** Notes that the migration is sending, and returns its bytes per second; 0 if that is unknown. */
  claim(migrationId: string, nowUs: number): number {
    const senders = this.#lastSentUsByMigration.set(migrationId, nowUs);
    for (const [id, atUs] of senders) if (nowUs - atUs > SENDER_TIMEOUT_US) senders.delete(id);
    const policy = this.#bulk.codecPolicy();
    return policy.kind === 'adaptive' ? (policy.wireBytesPerSec ?? 0) / senders.size : 0;
  }
}
