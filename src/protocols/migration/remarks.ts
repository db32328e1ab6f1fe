/**
 * Collects a migration's warnings and notes. The source's travel in the VM's launch data, and the
 * destination's in its replies. All are bounded and free of control characters, because a peer's
 * text ends up on an operator's terminal.
 */
import type { Expectation, Remarks } from '../../ports/warnings.ts';
import { DwcpError } from '../../util/errors.ts';

export const REMARKS_MAX = 16;
export const REMARK_LENGTH_MAX = 400;

type Launch = Readonly<Record<string, unknown>>;

/** The remarks of one host. */
export class RemarkList {
  readonly #warnings = new Set<string>();
  readonly #notes = new Map<string, string>();
  readonly #expectations: Expectation[] = [];
  #honoured: readonly string[] = [];

  /** Shown by a dry run and in the result, and logged. A repeated warning counts once. */
  warn(text: string): void {
    this.#warnings.add(text);
  }

  /** Destination: shown in the result. A replacement QEMU's note on the same topic replaces it. */
  note(topic: string, text: string): void {
    this.#notes.set(topic, text);
  }

  /** Source: what to do if the destination's release does not know `term`. */
  expect(term: string, what: string, otherwise: Expectation['otherwise']): void {
    this.#expectations.push({ term, what, otherwise });
  }

  /** Destination: confirms those of the source's expectations that are among the `known` terms. */
  honour(launch: Launch, known: readonly string[]): void {
    const asked = new Set(expectationsIn(launch).map(({ term }) => term));
    this.#honoured = known.filter((term) => asked.has(term));
  }

  /** Source: the keys to add to the launch data. */
  get forLaunch(): Launch {
    const warnings = bounded([...this.#warnings]);
    return {
      ...(warnings.length > 0 && { warnings }),
      ...(this.#expectations.length > 0 && { expectations: this.#expectations }),
    };
  }

  /** Destination: what to tell the source. Null if there is nothing. */
  get forReply(): Remarks | null {
    if (this.#warnings.size + this.#notes.size + this.#honoured.length === 0) return null;
    const notes = [...this.#notes.values()];
    return readRemarks({ warnings: [...this.#warnings], notes, honoured: this.#honoured });
  }
}

/** Bounds and cleans a peer's remarks. */
export function readRemarks(told: { readonly [K in keyof Remarks]?: unknown } | null): Remarks {
  const { warnings, notes, honoured } = told ?? {};
  return { warnings: bounded(warnings), notes: bounded(notes), honoured: bounded(honoured) };
}

/**
 * The warnings of both hosts, and one for each lesser expectation that the destination ignored.
 * `told` is null if the destination's answer is unknown.
 */
export function warningsOf(launch: Launch, told: Remarks | null, to: string): readonly string[] {
  const own = bounded(launch['warnings']);
  if (told === null) return own;
  const lost = unmet(launch, told, 'warn').map(
    ({ what }) => `the VM loses ${what}, because ${to} runs an older release of dwcp`,
  );
  return [...new Set([...own, ...bounded(lost), ...told.warnings])];
}

/** The refusal for a vital expectation that the destination ignored. Null if there is none. */
export function refusalOf(launch: Launch, told: Remarks, to: string): DwcpError | null {
  const lost = unmet(launch, told, 'refuse').map(({ what }) => what);
  if (lost.length === 0) return null;
  const what = `${to} runs an older release of dwcp, with which the VM would lose ${lost.join(' and ')}`;
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: `Upgrade dwcp on ${to}, or choose another destination.`,
  });
}

function unmet(launch: Launch, told: Remarks, otherwise: Expectation['otherwise']): Expectation[] {
  return expectationsIn(launch).filter(
    (each) => each.otherwise === otherwise && !told.honoured.includes(each.term),
  );
}

function expectationsIn({ expectations }: Launch): readonly Expectation[] {
  if (!Array.isArray(expectations)) return [];
  return expectations.filter((each) => typeof each?.term === 'string');
}

function bounded(texts: unknown): readonly string[] {
  if (!Array.isArray(texts)) return [];
  const shown = texts.length > REMARKS_MAX ? texts.slice(0, REMARKS_MAX - 1) : texts;
  const more = texts.length - shown.length;
  return [...shown.map(plain), ...(more > 0 ? [`and ${more} more`] : [])];
}

function plain(text: unknown): string {
  const line = String(text).replace(/[\p{Cc}\p{Cf}]/gu, ' ');
  return line.length > REMARK_LENGTH_MAX ? `${line.slice(0, REMARK_LENGTH_MAX - 3)}...` : line;
}
