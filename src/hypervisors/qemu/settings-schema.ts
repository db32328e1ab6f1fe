/** Validates QEMU's migration settings as they come from a peer or from a file. */
import { z } from 'zod';
import type { MigrationSettings } from '../../ports/vmm/process.ts';

export type { MigrationSettings };

const SETTINGS_MAX = 256;
const parameter = z.union([z.string().max(4096), z.number(), z.boolean()]);
const isBounded = (values: object): boolean => Object.keys(values).length <= SETTINGS_MAX;

export const settingsSchema: z.ZodType<MigrationSettings> = z.object({
  capabilities: z.record(z.string(), z.boolean()).refine(isBounded),
  parameters: z.record(z.string(), parameter).refine(isBounded),
});
