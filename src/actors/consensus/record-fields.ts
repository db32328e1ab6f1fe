/**
 * Reads the records that a host stores about itself in the `owner/` folder of its data directory.
 * Most of them are JSON objects.
 */
import type { StoredRecord } from '../../ports/storage.ts';
import { DwcpError } from '../../util/errors.ts';

export class OwnerRecordReader {
  readonly #records: readonly StoredRecord[];

  constructor(records: readonly StoredRecord[]) {
    this.#records = records;
  }

  bytes(key: string): Uint8Array | null {
    return this.#records.find((record) => record.key === key)?.value ?? null;
  }

  /**
   * Parses the record `key` as a JSON object. Returns null if there is no such record, and throws
   * `ERR_DWCP_CORRUPT` if it is not a JSON object.
   */
  fields(key: string): Readonly<Record<string, unknown>> | null {
    const bytes = this.bytes(key);
    if (bytes === null) return null;
    let fields: unknown;
    try {
      fields = JSON.parse(new TextDecoder().decode(bytes));
    } catch {
      throw corruptRecordError(key);
    }
    if (typeof fields !== 'object' || fields === null) throw corruptRecordError(key);
    return fields as Readonly<Record<string, unknown>>;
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
