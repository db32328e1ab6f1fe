/** The CPU that a guest sees, as a source describes it to its destination. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';

export type GuestCpu = Parsed<typeof guestCpuSchema>;

const FEATURES_MAX = 2048;

const cpuNameSchema = z.string().regex(/^\w[\w.-]{0,63}$/);
export const guestCpuSchema = z.object({
  /** The CPU model's name as QEMU's `-cpu` option takes it, such as `host`. */
  model: cpuNameSchema,
  /** The CPU's type name as QEMU's `-global` option takes it, such as `host-x86_64-cpu`. */
  type: z.string(),
  /** QEMU's names of the features that the guest has, sorted. */
  features: z.array(cpuNameSchema).max(FEATURES_MAX),
  /** Vendor, family, model, stepping, brand and CPUID levels, under QEMU's property names. */
  identity: z.record(z.string(), z.union([z.string().regex(/^[^\0]{0,64}$/), z.number()])),
  /**
   * The physical address width, if the guest inherits it from its host. Null if the arguments set
   * the width.
   */
  hostAddressBits: z.number().int().min(32).max(64).nullable(),
});
