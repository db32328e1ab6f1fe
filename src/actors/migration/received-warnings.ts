/** The source's view of what both hosts have remarked on a migration or a dry run. */
import type { dwcp } from '#wire';
import type { Launch } from '../../ports/vmm/launch-data.ts';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { sanitizeWarnings } from '../../protocols/migration/warnings.ts';

export class ReceivedWarnings {
  readonly #sourceWarnings: string[];
  /** Null until the destination has answered. */
  #destinationWarnings: MigrationWarnings | null = null;

  constructor(launch: Launch) {
    this.#sourceWarnings = [...sanitizeWarnings(launch).warnings];
  }

  /** For what the source finds only at the switchover. */
  addOwn(warnings: readonly string[]): void {
    this.#sourceWarnings.push(...sanitizeWarnings({ warnings }).warnings);
  }

  /** Each of the destination's reports replaces the one before. Returns the new warnings. */
  receiveReport({ prepareReply, started, resumed }: dwcp.Envelope): readonly string[] {
    const warnings = (prepareReply ?? started ?? resumed)?.remarks ?? null;
    const isAccepted = prepareReply && !prepareReply.errorCode;
    if (warnings === null && !isAccepted) return [];
    const previousWarnings = this.#destinationWarnings === null ? [] : this.warnings;
    this.#destinationWarnings = sanitizeWarnings(warnings);
    return this.warnings.filter((warning) => !previousWarnings.includes(warning));
  }

  get warnings(): readonly string[] {
    return [...new Set([...this.#sourceWarnings, ...(this.#destinationWarnings?.warnings ?? [])])];
  }

  get notes(): readonly string[] {
    return this.#destinationWarnings?.notes ?? [];
  }
}
