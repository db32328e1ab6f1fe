/** Validates single fields of a peer's Raft message. Each check throws `ERR_DWCP_PROTOCOL`. */
import { DwcpError } from '../../util/errors.ts';

/** Far above any real index or term, and small enough that the sum of two is still exact. */
export const NUMBER_MAX: number = 2 ** 48;
const DIGEST = /^[0-9a-f]{64}$/;

/** Validates a log position: index and term are 0 only together, and term <= `messageTerm`. */
export function position(
  wire: { readonly index?: number | null; readonly term?: number | null } | null | undefined,
  messageTerm: number,
): { readonly index: number; readonly term: number } {
  const index = integer(wire?.index, 'index');
  const term = integer(wire?.term, 'term of an entry');
  const fits = (index === 0) === (term === 0) && term <= messageTerm;
  check(fits, () => `an entry ${index} of term ${term} in term ${messageTerm}`);
  return { index, term };
}

export function digest(value: string | null | undefined): string {
  const text = value ?? '';
  check(DIGEST.test(text), () => 'a malformed digest');
  return text;
}

export function integer(value: number | null | undefined, name: string, least: number = 0): number {
  const number = value ?? 0;
  const isOne = Number.isSafeInteger(number) && number >= least && number <= NUMBER_MAX;
  check(isOne, () => `${name} ${number}`);
  return number;
}

export function check(condition: boolean, what: () => string): void {
  if (!condition) throw problem(what());
}

export function problem(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `a faulty peer sent an invalid Raft message: ${what}`);
}
