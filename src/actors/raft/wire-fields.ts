/** Validates single fields of a peer's Raft message. Each check throws `ERR_DWCP_PROTOCOL`. */
import { DwcpError } from '../../util/errors.ts';

/** Far above any real index or term, and small enough that the sum of two is still exact. */
export const WIRE_INTEGER_MAX: number = 2 ** 48;
const DIGEST_PATTERN = /^[0-9a-f]{64}$/;

/** Validates a log position: index and term are 0 only together, and term <= `messageTerm`. */
export function requireLogPosition(
  wire: { readonly index: number; readonly term: number } | null,
  messageTerm: number,
): { readonly index: number; readonly term: number } {
  const index = requireInteger(wire?.index ?? 0, 'index');
  const term = requireInteger(wire?.term ?? 0, 'term of an entry');
  const isConsistent = (index === 0) === (term === 0) && term <= messageTerm;
  requireValid(isConsistent, () => `an entry ${index} of term ${term} in term ${messageTerm}`);
  return { index, term };
}

export function requireDigest(text: string): string {
  requireValid(DIGEST_PATTERN.test(text), () => 'a malformed digest');
  return text;
}

export function requireInteger(number: number, name: string, min = 0): number {
  const isValid = Number.isSafeInteger(number) && number >= min && number <= WIRE_INTEGER_MAX;
  requireValid(isValid, () => `${name} ${number}`);
  return number;
}

export function requireValid(condition: boolean, what: () => string): void {
  if (!condition) throw invalidMessageError(what());
}

export function invalidMessageError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `a faulty peer sent an invalid Raft message: ${what}`);
}
