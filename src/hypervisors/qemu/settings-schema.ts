/** Validates QEMU's migration settings as they come from a peer or from a file. */
import { z } from 'zod';
import type { MigrationSettings } from '../../ports/vmm/process.ts';

export type { MigrationSettings };

const SETTING_COUNT_MAX = 256;
const parameterValueSchema = z.union([z.string().max(4096), z.number(), z.boolean()]);
const isWithinSettingsMax = (values: object): boolean =>
  Object.keys(values).length <= SETTING_COUNT_MAX;

export const settingsSchema: z.ZodType<MigrationSettings> = z.object({
  capabilities: z.record(z.string(), z.boolean()).refine(isWithinSettingsMax),
  parameters: z.record(z.string(), parameterValueSchema).refine(isWithinSettingsMax),
});
