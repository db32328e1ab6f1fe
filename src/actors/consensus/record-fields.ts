/**
 * Reads the records that a host stores about itself in the `owner/` folder of its data directory.
 * Most of them are JSON objects.
 */

import type { z } from 'zod';
import type { StoredRecord } from '../../ports/storage.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { PARSE_OPTIONS } from '../../util/input/validate.ts';

export class OwnerRecordReader {
  readonly #records: readonly StoredRecord[];

  constructor(records: readonly StoredRecord[]) {
    this.#records = records;
  }

  bytes(key: string): Uint8Array | null {
    return this.#records.find((record) => record.key === key)?.value ?? null;
  }

  /** Returns null if there is no such record. Throws `ERR_DWCP_CORRUPT` if it does not fit the schema. */
  json<T>(key: string, schema: z.ZodType<T>): T | null {
    const bytes = this.bytes(key);
    if (bytes === null) return null;
    const parsed = schema.safeParse(readJson(bytes), PARSE_OPTIONS);
    if (!parsed.success) throw corruptRecordError(key);
    return parsed.data;
  }
}

export function encodeJsonRecord(fields: object): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(fields));
}

export function corruptRecordError(key: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `the agent's saved state "${key}" in the data directory cannot be read`,
    {
      hint: 'It was written by another version of dwcp or edited by hand. Run the version that wrote it, or see docs/how-to/recovery.md.',
    },
  );
}
