/** The user and groups that a QEMU runs as. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';

/** A user or a group. `name` is null for a number that the host's database lacks. */
export type NamedId = Parsed<typeof namedIdSchema>;

export type Account = Parsed<typeof accountSchema>;

/** The next number is -1, with which `setuid` and `chown` change nothing. */
export const ID_MAX = 2 ** 32 - 2;

const namedIdSchema = z.object({
  id: z.number().int().min(0).max(ID_MAX),
  name: z
    .string()
    .regex(/^[^\p{C}:]{1,256}$/u)
    .nullable(),
});

export const accountSchema = z.object({
  user: namedIdSchema,
  group: namedIdSchema,
  /** The supplementary groups. */
  groups: z.array(namedIdSchema).max(1024),
});
