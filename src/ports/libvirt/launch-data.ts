/** Everything that the source of a domain tells its destination about it. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { launchSchema } from '../vmm/launch-data.ts';

const UUID_PATTERN = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

export type RamParameters = Parsed<typeof ramSchema>;
const ramSchema = z.object({
  /** The layout of the shared RAM that the source offers to copy directly. Null for QEMU's stream. */
  ramLayout: z.string().nullable(),
  /** The operator demands that the domain arrives with shared RAM. */
  gainsSharedRam: z.boolean(),
  /** The operator forbids that. */
  declinesSharedRam: z.boolean(),
  /** KSM has merged pages of the domain. */
  isMerged: z.boolean(),
  /** The guest has run nested guests, or the source cannot rule that out. */
  isNesting: z.boolean(),
});

/** What a controller has stored with each Open vSwitch port of a domain, by MAC address. */
export type SwitchPortData = Parsed<typeof portDataSchema>;
const portDataSchema = z.record(z.string(), z.string());

/** Tells whether a file of state has changed, and whether two hosts see the very same one. */
export type StateVersion = Parsed<typeof stateVersionSchema>;
const stateVersionSchema = z.object({ digest: z.string(), identity: z.string() });

/** The XML in it is still a peer's, and must pass the allow list. */
export type DomainLaunch = Parsed<typeof domainLaunchSchema>;
export const domainLaunchSchema = launchSchema.extend({
  ...ramSchema.shape,
  /** Absent in a record from before 0.3.0. */
  hasWritableDisks: z.boolean().default(true),
  uuid: z.string().regex(UUID_PATTERN),
  /** The running domain, from Begin. */
  xml: z.string(),
  /** The domain as at its next start. */
  definition: z.string(),
  cookie: z.string(),
  declaredShared: z.array(z.string()),
  /** The metadata of snapshots and checkpoints, compressed and in base64. */
  snapshots: z.string().optional(),
  /** A copy of the NVRAM on shared storage, which the destination is to use instead. */
  sharedNvram: z.string().optional(),
  /** The source's NVRAM file. Absent if it is declared shared, and from 0.4.0. */
  nvram: stateVersionSchema.optional(),
  portData: portDataSchema.optional(),
});
