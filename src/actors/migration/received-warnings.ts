/** The source's view of what both hosts have remarked on a migration or a dry run. */
import type { dwcp } from '#wire';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { readWarnings, refusalOf, warningsOf } from '../../protocols/migration/warnings.ts';
import type { DwcpError } from '../../util/errors.ts';

export class ReceivedWarnings {
  readonly #launch: Readonly<Record<string, unknown>>;
  readonly #to: string;
  /** Null until the destination has answered. */
  #received: MigrationWarnings | null = null;

  constructor(launchJson: string, to: string) {
    this.#launch = JSON.parse(launchJson);
    this.#to = to;
  }

  /** Each of the destination's reports replaces the one before. Returns the new warnings. */
  receiveReport({ prepareReply, started, resumed }: dwcp.IEnvelope): readonly string[] {
    const warnings = (prepareReply ?? started ?? resumed)?.remarks ?? null;
    const isAccepted = prepareReply && !prepareReply.errorCode;
    if (warnings === null && !isAccepted) return [];
    const known = this.#received === null ? [] : this.warnings;
    this.#received = readWarnings(warnings);
    return this.warnings.filter((warning) => !known.includes(warning));
  }

  get warnings(): readonly string[] {
    return warningsOf(this.#launch, this.#received, this.#to);
  }

  get notes(): readonly string[] {
    return this.#received?.notes ?? [];
  }

  get honoured(): readonly string[] {
    return this.#received?.honoured ?? [];
  }

  get refusal(): DwcpError | null {
    return refusalOf(this.#launch, this.#received ?? readWarnings(null), this.#to);
  }
}
