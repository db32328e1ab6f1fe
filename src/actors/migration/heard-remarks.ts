/** The source's view of what both hosts have remarked on a migration or a dry run. */
import type { dwcp } from '#wire';
import type { Remarks } from '../../ports/warnings.ts';
import { readRemarks, refusalOf, warningsOf } from '../../protocols/migration/remarks.ts';
import type { DwcpError } from '../../util/errors.ts';

export class HeardRemarks {
  readonly #launch: Readonly<Record<string, unknown>>;
  readonly #to: string;
  /** Null until the destination has answered. */
  #told: Remarks | null = null;

  constructor(launchJson: string, to: string) {
    this.#launch = JSON.parse(launchJson);
    this.#to = to;
  }

  /** Each of the destination's reports replaces the one before. Returns the new warnings. */
  hear({ prepareReply, started, resumed }: dwcp.IEnvelope): readonly string[] {
    const remarks = (prepareReply ?? started ?? resumed)?.remarks ?? null;
    const isAccepted = prepareReply && !prepareReply.errorCode;
    if (remarks === null && !isAccepted) return [];
    const known = this.#told === null ? [] : this.warnings;
    this.#told = readRemarks(remarks);
    return this.warnings.filter((warning) => !known.includes(warning));
  }

  get warnings(): readonly string[] {
    return warningsOf(this.#launch, this.#told, this.#to);
  }

  get notes(): readonly string[] {
    return this.#told?.notes ?? [];
  }

  get honoured(): readonly string[] {
    return this.#told?.honoured ?? [];
  }

  get refusal(): DwcpError | null {
    return refusalOf(this.#launch, this.#told ?? readRemarks(null), this.#to);
  }
}
