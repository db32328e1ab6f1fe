import type { z } from 'zod';
import { nullOnError } from '../errors.ts';

/** The type of what a schema accepts, with nothing in it writable. */
export type Parsed<Schema extends z.ZodType> = DeepReadonly<z.output<Schema>>;

type DeepReadonly<T> = unknown extends T ? T : { readonly [K in keyof T]: DeepReadonly<T[K]> };

/** Returns null if the text is not valid JSON. */
export function readJson(json: string | Uint8Array): unknown {
  return nullOnError(() =>
    JSON.parse(typeof json === 'string' ? json : new TextDecoder().decode(json)),
  );
}

export function isJsonObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
