/** What a QEMU has on its host besides its command line: its confinement, its files' permissions and its monitors. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { accountSchema } from '../vmm/account.ts';

export type Confinement = Parsed<typeof confinementSchema>;

export const confinementSchema = z.object({
  /** Null for root. */
  account: accountSchema.nullable(),
  /** The account is that of the source's agent, whose number may differ between hosts. */
  isAgentsAccount: z.boolean(),
  /** The directory of `chroot=`. */
  root: z
    .string()
    .regex(/^\/[^\0]{0,4095}$/)
    .nullable(),
  /** The only setting of `-sandbox` that is stricter than dwcp's own sandbox. */
  deniesResourceControl: z.boolean(),
  /** `elevateprivileges=deny`, which a QEMU that drops to its account cannot have. */
  deniesElevation: z.boolean(),
  /** Unknown for a VM that has not started yet. */
  umask: z.number().int().optional(),
});

/** The permissions that a VM's files, and the directories above them, have at the source. */
export type SourcePermissions = Parsed<typeof permissionsSchema>;

export const permissionsSchema = z.record(
  z.string(),
  z.object({ uid: z.number().int(), gid: z.number().int(), mode: z.number().int() }),
);

export type Monitor = Parsed<typeof monitorSchema>;

const monitorSchema = z.object({
  /**
   * The socket path. It may start with `@RUN@`, a placeholder for the VM's run directory on each
   * host.
   */
  path: z.string().max(4096),
  /** True for a QMP monitor, false for a human monitor (HMP). */
  isControl: z.boolean(),
});

export const MONITORS_MAX = 16;
export const monitorsSchema = z.array(monitorSchema).max(MONITORS_MAX);
