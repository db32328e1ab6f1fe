/** The files that a VM has left on a host from which it migrated, or at which it failed to arrive. */

import { z } from 'zod';
import type { Completion } from '../util/errors.ts';
import type { Parsed } from '../util/input/json.ts';

/** One host's answer must fit into one message. */
export const LEFTOVERS_MAX = 1_000;

export type LeftoverFile = Parsed<typeof leftoverFileSchema>;
export const leftoverFileSchema = z.object({
  vm: z.string().max(256),
  file: z.string().max(4096),
  /** `partialDisk` is from a failed migration, and `state` is UEFI variables or a TPM's. */
  kind: z.enum(['disk', 'partialDisk', 'state']),
  sizeBytes: z.number(),
  /** Why dwcp does not delete it. Empty if nothing is known against that. */
  keptBecause: z.string().max(8192),
});

export interface LeftoverReport {
  readonly files: readonly (LeftoverFile & { readonly host: string })[];
  /** The hosts that may have more, each with the reason why it did not tell. */
  readonly unanswered: readonly { readonly host: string; readonly reason: string }[];
}

/** A host's own knowledge. Only the log can tell whether the VM has come back. */
export interface LeftoverStore {
  /** The VMs that may have left something. */
  vms(): readonly string[];
  /** Leaves out a file that was replaced since, or that a domain of this host names. */
  list(vms: readonly string[], done: Completion<readonly LeftoverFile[]>): void;
  /**
   * Deletes the file, unless a closer look finds it in use, or `mayDelete` says no just before.
   * Completes with why it was kept, or with the empty string.
   */
  delete(leftover: LeftoverFile, mayDelete: () => boolean, done: Completion<string>): void;
}
