/**
 * Collects a migration's warnings and notes. The source's travel in the VM's launch data, and the
 * destination's in its replies. All are bounded and free of control characters, because a peer's
 * text ends up on an operator's terminal.
 */
import type { DestinationRequirement, MigrationWarnings } from '../../ports/warnings.ts';
import { DwcpError } from '../../util/errors.ts';

export const WARNINGS_MAX = 16;
export const WARNING_LENGTH_MAX = 400;

type LaunchData = Readonly<Record<string, unknown>>;

/** The warnings of one host. */
export class WarningCollector {
  readonly #warnings = new Set<string>();
  readonly #resultNoteByTopic = new Map<string, string>();
  readonly #destinationRequirements: DestinationRequirement[] = [];
  #supportedRequirementKeys: readonly string[] = [];

  /** Shown by a dry run and in the result, and logged. A repeated warning counts once. */
  warn(text: string): void {
    this.#warnings.add(text);
  }

  /** Destination: shown in the result. A replacement QEMU's note on the same topic replaces it. */
  setResultNote(topic: string, text: string): void {
    this.#resultNoteByTopic.set(topic, text);
  }

  /** Source: what to do if the destination's release does not know `term`. */
  expectDestinationSupport(
    term: string,
    what: string,
    actionIfUnsupported: DestinationRequirement['otherwise'],
  ): void {
    this.#destinationRequirements.push({ term, what, otherwise: actionIfUnsupported });
  }

  /**
   * Destination: confirms those of the source's expectations that are among the `knownKeys`
   * parameters.
   */
  confirmSupportedRequirements(launch: LaunchData, knownKeys: readonly string[]): void {
    const requiredKeys = new Set(parseDestinationRequirements(launch).map(({ term }) => term));
    this.#supportedRequirementKeys = knownKeys.filter((term) => requiredKeys.has(term));
  }

  /** Source: the keys to add to the launch data. */
  get fieldsForLaunchData(): LaunchData {
    const warnings = sanitizeAndLimitTexts([...this.#warnings]);
    return {
      ...(warnings.length > 0 && { warnings }),
      ...(this.#destinationRequirements.length > 0 && {
        expectations: this.#destinationRequirements,
      }),
    };
  }

  /** Destination: what to tell the source. Null if there is nothing. */
  get warningsForSource(): MigrationWarnings | null {
    if (
      this.#warnings.size + this.#resultNoteByTopic.size + this.#supportedRequirementKeys.length ===
      0
    )
      return null;
    const notes = [...this.#resultNoteByTopic.values()];
    return sanitizeWarnings({
      warnings: [...this.#warnings],
      notes,
      honoured: this.#supportedRequirementKeys,
    });
  }
}

/** Bounds and cleans a peer's warnings. */
export function sanitizeWarnings(
  received: { readonly [K in keyof MigrationWarnings]?: unknown } | null,
): MigrationWarnings {
  const { warnings, notes, honoured } = received ?? {};
  return {
    warnings: sanitizeAndLimitTexts(warnings),
    notes: sanitizeAndLimitTexts(notes),
    honoured: sanitizeAndLimitTexts(honoured),
  };
}

/**
 * The warnings of both hosts, and one for each lesser expectation that the destination ignored.
 * `received` is null if the destination's answer is unknown.
 */
export function combinedWarnings(
  launch: LaunchData,
  received: MigrationWarnings | null,
  to: string,
): readonly string[] {
  const sourceWarnings = sanitizeAndLimitTexts(launch['warnings']);
  if (received === null) return sourceWarnings;
  const lostFeatureWarnings = unmetRequirements(launch, received, 'warn').map(
    ({ what }) => `the VM loses ${what}, because ${to} runs an older release of dwcp`,
  );
  return [
    ...new Set([
      ...sourceWarnings,
      ...sanitizeAndLimitTexts(lostFeatureWarnings),
      ...received.warnings,
    ]),
  ];
}

/** The refusal for a vital expectation that the destination ignored. Null if there is none. */
export function unmetRequirementError(
  launch: LaunchData,
  received: MigrationWarnings,
  to: string,
): DwcpError | null {
  const lostFeatures = unmetRequirements(launch, received, 'refuse').map(({ what }) => what);
  if (lostFeatures.length === 0) return null;
  const what = `${to} runs an older release of dwcp, with which the VM would lose ${lostFeatures.join(' and ')}`;
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: `Upgrade dwcp on ${to}, or choose another destination.`,
  });
}

function unmetRequirements(
  launch: LaunchData,
  received: MigrationWarnings,
  actionIfUnsupported: DestinationRequirement['otherwise'],
): DestinationRequirement[] {
  return parseDestinationRequirements(launch).filter(
    (each) => each.otherwise === actionIfUnsupported && !received.honoured.includes(each.term),
  );
}

function parseDestinationRequirements({
  expectations,
}: LaunchData): readonly DestinationRequirement[] {
  if (!Array.isArray(expectations)) return [];
  return expectations.filter((each) => typeof each?.term === 'string');
}

function sanitizeAndLimitTexts(texts: unknown): readonly string[] {
  if (!Array.isArray(texts)) return [];
  const shownTexts = texts.length > WARNINGS_MAX ? texts.slice(0, WARNINGS_MAX - 1) : texts;
  const omittedCount = texts.length - shownTexts.length;
  return [
    ...shownTexts.map(sanitizeLine),
    ...(omittedCount > 0 ? [`and ${omittedCount} more`] : []),
  ];
}

function sanitizeLine(text: unknown): string {
  const line = String(text).replace(/[\p{Cc}\p{Cf}]/gu, ' ');
  return line.length > WARNING_LENGTH_MAX ? `${line.slice(0, WARNING_LENGTH_MAX - 3)}...` : line;
}
