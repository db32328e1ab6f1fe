/** The source's view of what both hosts have remarked on a migration or a dry run. */
import type { dwcp } from '#wire';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import {
  combinedWarnings,
  sanitizeWarnings,
  unmetRequirementError,
} from '../../protocols/migration/warnings.ts';
import type { DwcpError } from '../../util/errors.ts';

export class ReceivedWarnings {
  readonly #launchConfig: Readonly<Record<string, unknown>>;
  readonly #destinationHost: string;
  /** Null until the destination has answered. */
  #destinationWarnings: MigrationWarnings | null = null;

  constructor(launchJson: string, to: string) {
    this.#launchConfig = JSON.parse(launchJson);
    this.#destinationHost = to;
  }

  /** Each of the destination's reports replaces the one before. Returns the new warnings. */
  receiveReport({ prepareReply, started, resumed }: dwcp.IEnvelope): readonly string[] {
    const warnings = (prepareReply ?? started ?? resumed)?.remarks ?? null;
    const isAccepted = prepareReply && !prepareReply.errorCode;
    if (warnings === null && !isAccepted) return [];
    const previousWarnings = this.#destinationWarnings === null ? [] : this.warnings;
    this.#destinationWarnings = sanitizeWarnings(warnings);
    return this.warnings.filter((warning) => !previousWarnings.includes(warning));
  }

  get warnings(): readonly string[] {
    return combinedWarnings(this.#launchConfig, this.#destinationWarnings, this.#destinationHost);
  }

  get notes(): readonly string[] {
    return this.#destinationWarnings?.notes ?? [];
  }

  get honoured(): readonly string[] {
    return this.#destinationWarnings?.honoured ?? [];
  }

  get refusal(): DwcpError | null {
    return unmetRequirementError(
      this.#launchConfig,
      this.#destinationWarnings ?? sanitizeWarnings(null),
      this.#destinationHost,
    );
  }
}
