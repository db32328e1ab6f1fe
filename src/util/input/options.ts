/** Checks the names of a public call's options, which may come from plain JavaScript. */
import { DwcpError } from '../errors.ts';
import { formatValue, invalidValueError } from './invalid.ts';
import { isOneTypoApart } from './typos.ts';

/** A misspelt guard or limit would otherwise be ignored. Absent options pass. */
export function refuseUnknownOptions(options: unknown, known: readonly string[]): void {
  if (options === undefined || options === null) return;
  if (typeof options !== 'object')
    throw invalidValueError('the options of the call', options, 'an object');
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown === undefined) return;
  throw new DwcpError('ERR_DWCP_USAGE', `there is no option ${formatValue(unknown)}`, {
    hint: adviceOn(unknown.toLowerCase(), known),
  });
}

function adviceOn(unknown: string, known: readonly string[]): string {
  const sameLetters = known.find((name) => name.toLowerCase() === unknown);
  if (sameLetters !== undefined) return `Option names are case-sensitive. Write ${sameLetters}.`;
  const similar = known.find((name) => isOneTypoApart(name.toLowerCase(), unknown));
  return similar === undefined ? `Use only ${known.join(', ')}.` : `Did you mean ${similar}?`;
}
