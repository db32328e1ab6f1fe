/**
 * Who asked for the work that is under way on this host. The work passes through several actors
 * before it reaches the log, so its cause waits here instead of travelling with it.
 */

import type { Cause, EventKind, EventResult } from '../../ports/events.ts';

export type KnownCause = Pick<Cause, 'via'> & Partial<Cause>;

type MigrationCause = KnownCause & { readonly cancelledBy?: string };

/** This exceeds what a host can queue. */
const MIGRATIONS_MAX = 2_048;

export class Causes {
  /** For work that nobody has announced. An agent replaces it, because no program embeds it. */
  fallback: KnownCause = { via: 'program' };
  readonly #causesByWork = new Map<string, readonly KnownCause[]>();
  readonly #causeByMigration = new Map<string, MigrationCause>();

  /** `subject` is the VM, the host or the setting's key. Call the result when the work has ended. */
  add(kind: EventKind, subject: string, cause: KnownCause): () => void {
    const work = `${kind} ${subject}`;
    const entry = { ...cause };
    this.#causesByWork.set(work, [...(this.#causesByWork.get(work) ?? []), entry]);
    return () => {
      const others = this.#causesByWork.get(work)?.filter((each) => each !== entry) ?? [];
      if (others.length > 0) this.#causesByWork.set(work, others);
      else this.#causesByWork.delete(work);
    };
  }

  /** Of two requests for the same work, the later is the one that escalates, as a forced stop does. */
  find(kind: EventKind, subject: string): KnownCause | undefined {
    const causes = this.#causesByWork.get(`${kind} ${subject}`);
    return causes?.at(kind === 'stop' ? -1 : 0);
  }

  of(kind: EventKind, subject: string): KnownCause {
    return this.find(kind, subject) ?? this.fallback;
  }

  /** A migration outlasts its request, so its cause stays until many others have come. */
  attributeMigration(migrationId: string, cause: MigrationCause): void {
    this.#causeByMigration.set(migrationId, cause);
    const [oldest = ''] = this.#causeByMigration.keys();
    if (this.#causeByMigration.size > MIGRATIONS_MAX) this.#causeByMigration.delete(oldest);
  }

  attributeCancel(migrationId: string, by: string): void {
    this.attributeMigration(migrationId, { ...this.ofMigration(migrationId), cancelledBy: by });
  }

  /** What the history says about a migration that has ended with `message`. */
  detailOfEnd(migrationId: string, result: EventResult | undefined, message: string): string {
    const by = result === 'cancelled' && this.#causeByMigration.get(migrationId)?.cancelledBy;
    return by ? `cancelled by ${by}` : message;
  }

  ofMigration(migrationId: string): KnownCause {
    return this.#causeByMigration.get(migrationId) ?? this.fallback;
  }
}
