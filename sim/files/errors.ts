/** The errors of simulated files, shaped like Node's. */
import { getSystemErrorMap, inspect } from 'node:util';
import { DwcpError } from '../../src/util/errors.ts';

const SYSTEM_ERRORS = new Map(
  [...getSystemErrorMap()].map(([errno, [code, text]]) => [code, { errno, text }]),
);

/** What a system call throws. `systemError` adds what only its caller knows. */
export class Errno {
  readonly code: string;

  constructor(code: `E${string}`) {
    this.code = code;
  }
}

/** A system call, with the paths that its error names. */
export interface Call {
  readonly syscall: string;
  readonly path?: string;
  readonly dest?: string;
}

export function systemError(code: string, call: Call): Error {
  const { errno, text } = SYSTEM_ERRORS.get(code) ?? {};
  const paths = [call.path, call.dest].flatMap((path) => (path === undefined ? [] : ` '${path}'`));
  const error = new Error(`${code}: ${text}, ${call.syscall}${paths.join(' ->')}`);
  return Object.assign(error, { errno, code }, call);
}

export function hasCode(error: unknown, code: string): boolean {
  return (error as { code?: unknown } | null)?.code === code;
}

export function invalid(problem: 'TYPE' | 'VALUE', name: string, value: unknown): Error {
  const error = new TypeError(`The argument '${name}' is invalid. Received ${inspect(value)}`);
  return Object.assign(error, { code: `ERR_INVALID_ARG_${problem}` });
}

export function outOfRange(name: string, value: unknown): Error {
  const error = new RangeError(`The value of "${name}" is out of range. Received ${value}`);
  return Object.assign(error, { code: 'ERR_OUT_OF_RANGE' });
}

/** Fails the run even if the caller catches it, because a real host would have done the work. */
export class Unsupported extends DwcpError {
  constructor(what: string) {
    super('ERR_DWCP_UNSUPPORTED', `simulated files do not support ${what}`, {
      hint: 'Give the agent a fake for it.',
    });
  }
}
