/**
 * Collects a migration's warnings and notes. The source's travel in the VM's launch data, and the
 * destination's in its replies. All are bounded and free of control characters, because a peer's
 * text ends up on an operator's terminal.
 */

import type { MigrationWarnings } from '../../ports/warnings.ts';
import { printable } from '../../util/printable.ts';

export const WARNINGS_MAX = 16;
export const WARNING_LENGTH_MAX = 400;

/** The warnings of one host. */
export class WarningCollector {
  readonly #warnings = new Set<string>();
  readonly #resultNoteByTopic = new Map<string, string>();

  /** Shown by a dry run and in the result, and logged. A repeated warning counts once. */
  warn(text: string): void {
    this.#warnings.add(text);
  }

  /** Destination: shown in the result. A replacement QEMU's note on the same topic replaces it. */
  setResultNote(topic: string, text: string): void {
    this.#resultNoteByTopic.set(topic, text);
  }

  /** Source: what to put in the launch data. */
  get warningsForLaunch(): readonly string[] {
    return sanitizeAndLimitTexts([...this.#warnings]);
  }

  /** Destination: what to tell the source. Null if there is nothing. */
  get warningsForSource(): MigrationWarnings | null {
    if (this.#warnings.size + this.#resultNoteByTopic.size === 0) return null;
    const notes = [...this.#resultNoteByTopic.values()];
    return sanitizeWarnings({ warnings: [...this.#warnings], notes });
  }
}

/** Bounds and cleans a peer's warnings. */
export function sanitizeWarnings(
  received: { readonly [K in keyof MigrationWarnings]?: unknown } | null,
): MigrationWarnings {
  const { warnings, notes } = received ?? {};
  return { warnings: sanitizeAndLimitTexts(warnings), notes: sanitizeAndLimitTexts(notes) };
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
  const line = printable(String(text), ' ');
  return line.length > WARNING_LENGTH_MAX ? `${line.slice(0, WARNING_LENGTH_MAX - 3)}...` : line;
}
