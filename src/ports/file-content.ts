/** What one host tells another about a file, so that they can compare it. */

import { z } from 'zod';
import type { Parsed } from '../util/input/json.ts';

const hashSchema = z.string().max(128);

export type FileFingerprint = Parsed<typeof fileFingerprintSchema>;
export const fileFingerprintSchema = z.object({
  /** A hash of the size and of some blocks, which tells most different files apart. */
  samples: hashSchema,
  /** Equal on two hosts only if they see the very same file. Null for a device. */
  stamp: hashSchema.nullable(),
  /** A hash of every byte. Null for a large file that was not read. */
  digest: hashSchema.nullable(),
});
