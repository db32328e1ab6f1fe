/** Reads the arguments of `node:fs`, and rejects what Node rejects. */
import { constants } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { abortError } from '../world/abort-error.ts';
import { invalid, outOfRange, Unsupported } from './errors.ts';

const { O_APPEND, O_CREAT, O_EXCL, O_RDONLY, O_RDWR, O_SYNC, O_TRUNC, O_WRONLY } = constants;

const FLAGS = /^(?:(?:r|rs|sr|w|wx|xw|a|ax|xa|as|sa)\+?)$/;
const KNOWN_FLAGS = Object.entries(constants)
  .filter(([name]) => name.startsWith('O_'))
  .reduce((all, [, flag]) => all | flag, 0);

/** The options of all functions together. */
export interface Options {
  readonly encoding?: BufferEncoding | 'buffer' | null;
  readonly flag?: unknown;
  readonly mode?: unknown;
  readonly flush?: boolean;
  readonly signal?: AbortSignal;
  readonly recursive?: boolean;
  readonly force?: boolean;
  readonly withFileTypes?: boolean;
  readonly bigint?: boolean;
  readonly throwIfNoEntry?: boolean;
}

export function optionsOf(value: unknown): Options {
  const options = (typeof value === 'string' ? { encoding: value } : (value ?? {})) as Options;
  if (typeof options !== 'object') throw invalid('TYPE', 'options', value);
  const { encoding } = options;
  if (encoding && encoding !== 'buffer' && !Buffer.isEncoding(encoding)) {
    throw invalid('VALUE', 'encoding', encoding);
  }
  return options;
}

export function pathOf(value: unknown): string {
  if (value instanceof URL) return pathOf(fileURLToPath(value));
  if (value instanceof Uint8Array) return pathOf(Buffer.from(value).toString());
  if (typeof value !== 'string') throw invalid('TYPE', 'path', value);
  if (value.includes('\0')) throw invalid('VALUE', 'path', value);
  return value;
}

export function flagsOf(value: unknown): number {
  if (typeof value === 'number') {
    if ((value & ~KNOWN_FLAGS) !== 0) throw new Unsupported(`the flags 0o${value.toString(8)}`);
    return value;
  }
  if (typeof value !== 'string' || !FLAGS.test(value)) throw invalid('VALUE', 'flags', value);
  const when = (letter: string, flags: number): number => (value.includes(letter) ? flags : 0);
  const access = when('+', O_RDWR) || (value.includes('r') ? O_RDONLY : O_WRONLY);
  const creation = when('w', O_CREAT | O_TRUNC) | when('a', O_CREAT | O_APPEND);
  return access | creation | when('x', O_EXCL) | when('s', O_SYNC);
}

export function modeOf(value: unknown): number {
  if (typeof value !== 'string') return integerOf('mode', value, 2 ** 32 - 1);
  if (!/^[0-7]+$/.test(value)) throw invalid('VALUE', 'mode', value);
  return Number.parseInt(value, 8);
}

export function integerOf(
  name: string,
  value: unknown,
  max: number = Number.MAX_SAFE_INTEGER,
): number {
  if (typeof value !== 'number') throw invalid('TYPE', name, value);
  if (!Number.isInteger(value) || value < 0 || value > max) throw outOfRange(name, value);
  return value;
}

/** Null stands for the descriptor's own position. */
export function positionOf(value: unknown): number | null {
  const position = typeof value === 'bigint' ? Number(value) : value;
  return Number.isSafeInteger(position) && Number(position) >= 0 ? Number(position) : null;
}

export function timeMsOf(value: unknown): number {
  if (value instanceof Date) return value.getTime();
  const isSeconds = ['number', 'string'].includes(typeof value) && Number.isFinite(Number(value));
  if (!isSeconds) throw invalid('TYPE', 'time', value);
  return Number(value) * 1_000;
}

/** Shares its memory with `view`. */
export function viewOf(view: unknown): Uint8Array {
  if (!ArrayBuffer.isView(view)) throw invalid('TYPE', 'buffer', view);
  return new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
}

export function bytesOf(data: unknown, encoding: unknown): Uint8Array {
  if (typeof data !== 'string') return viewOf(data);
  return Buffer.from(data, (encoding || 'utf8') as BufferEncoding);
}

/** Reads `offset, length, position`, which may also come as one object. */
export function rangeOf(
  buffer: unknown,
  rest: readonly unknown[],
): [bytes: Uint8Array, position: number | null] {
  const bytes = viewOf(buffer);
  const [first] = rest;
  const named = typeof first === 'object' ? (first as Record<string, unknown> | null) : null;
  const [offset, length, position] =
    named === null ? rest : [named['offset'], named['length'], named['position']];
  const from = integerOf('offset', offset ?? 0, bytes.length);
  const count = integerOf('length', length ?? bytes.length - from, bytes.length - from);
  return [bytes.subarray(from, from + count), positionOf(position)];
}

export function throwIfAborted({ signal }: Options): void {
  if (signal?.aborted === true) throw abortError(signal);
}

/** A file's name, in the encoding that the caller asked for. */
export function encodeName(name: string, { encoding }: Options): string | Buffer {
  const bytes = Buffer.from(name);
  return encoding === 'buffer' ? bytes : bytes.toString(encoding ?? 'utf8');
}
