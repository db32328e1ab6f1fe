/** Checks that a held migration commits only after its cutover was requested or its time has come. */
import type { VmOwnership } from '../../src/ports/ownership/types.ts';
import type { SimHost } from '../world/world.ts';

interface Hold {
  readonly source: SimHost;
  readonly cutoverAt: number;
}

export class HeldCopies {
  readonly #holds = new Map<string, Hold>();
  #finding: string | null = null;

  asked(migrationId: string, source: SimHost, cutoverAt: number = Number.POSITIVE_INFINITY): void {
    this.#holds.set(migrationId, { source, cutoverAt });
  }

  released(migrationId: string): void {
    this.#holds.delete(migrationId);
  }

  /** Whether `text` names a migration that must not switch over yet. */
  isNamedIn(text: string): boolean {
    return text.split(/\W/).some((word) => this.#holds.has(word));
  }

  applied(entry: VmOwnership | null): void {
    if (entry?.by.type !== 'migrated') return;
    const [migrationId = ''] = entry.by.migrationId.split('.');
    if (!this.#holds.has(migrationId)) return;
    this.#finding ??= `${entry.vm} switched over to ${entry.owner} while ${migrationId} was held`;
  }

  /** Call it after every event, because a fault may set the source's clock back again. */
  check(): string | null {
    for (const [migrationId, { source, cutoverAt }] of this.#holds) {
      if (source.clock.wallMs() >= cutoverAt) this.released(migrationId);
    }
    return this.#finding;
  }
}
