/**
 * A destination's answer to its source: how memory and disks may be sent. All drivers share it, and
 * the test guest answers `{}`. A malformed value counts as absent, which always means either the
 * slower and safe choice, or a refusal.
 */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { PAGE_SHARING_KEY_BYTES } from '../transport/page-sharing.ts';
import { diskOfferSchema, secretSchema } from './disk-parameters.ts';

/** Short printable ASCII, because a peer's text may be printed on an operator's terminal. */
const reasonSchema = z.string().regex(/^[ -~]{1,200}$/);

const lenient = <T extends z.ZodType>(schema: T) => schema.optional().catch(undefined);

export type IncomingEndpoint = Parsed<typeof endpointSchema>;
export const endpointSchema = z.object({
  /** How often the destination has started over. */
  attempt: lenient(z.int().min(0)),
  /** The destination accepts the direct path. Absent for QEMU's migration stream. */
  memory: lenient(z.literal('direct')),
  /** Direct path: the RAM is untouched, so the source may skip the pages that its guest never touched. */
  isEmpty: lenient(z.boolean()),
  /** Direct path: the RAM still has pages from an interrupted attempt, whose hashes the source may ask for. */
  holdsPages: lenient(z.boolean()),
  /** Direct path: QEMU is still starting, so the source waits for `started`. */
  isStarting: lenient(z.boolean()),
  /** Stream: the pages may be sent separately. Otherwise the stream must be sent unparsed. */
  takesPages: lenient(z.boolean()),
  /** Stream: why the destination did not choose the direct path. */
  reason: lenient(reasonSchema),
  /** For deduplicating memory pages against disks that both hosts can read: the key for each file's block hashes. */
  keptDisks: lenient(z.record(z.string(), lenient(secretSchema))),
  /** The key for hashing pages that other VMs have brought. Absent if the destination shares none. */
  pageSharingKey: lenient(z.hex().length(2 * PAGE_SHARING_KEY_BYTES)),
  /** An offer for each copied disk. An empty list still says that the shared disks were checked. */
  disks: lenient(z.array(diskOfferSchema)),
  /** libvirt's migration cookie. */
  cookie: lenient(z.string()),
  /** Dry run: the migration would have to wait for others. */
  isFull: lenient(z.boolean()),
  /** Dry run: see `MigrationWarnings`. */
  diskSpace: lenient(z.object({ neededBytes: z.number().min(0), roomBytes: z.number().min(0) })),
  streamReason: lenient(reasonSchema),
});
