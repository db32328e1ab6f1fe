/**
 * A stopped VM as a migration sees it: a definition and files, without a process or memory. It goes
 * through the same steps as a running VM, as a guest of the kind `stopped`.
 */

import { z } from 'zod';
import type { Completion } from '../util/errors.ts';
import type { Parsed } from '../util/input/json.ts';
import type { GuestDescription } from './guest-description.ts';
import type { IncomingGuest, IncomingOptions } from './hypervisor/incoming.ts';
import type { OutgoingMigration, OutgoingOptions } from './hypervisor/outgoing.ts';
import { domainLaunchSchema } from './libvirt/launch-data.ts';
import type { CurrentImage } from './ownership/history.ts';
import type { DiskHost } from './vmm/disk-host.ts';
import { absolutePathSchema } from './vmm/disk-parameters.ts';
import { launchSchema } from './vmm/launch-data.ts';
import type { StoredSpec } from './vms.ts';
import type { MigrationWarnings } from './warnings.ts';

const FILES_MAX = 256;

export type VmFile = Parsed<typeof fileSchema>;
const fileSchema = z.object({
  /** The name that operators use, unique within the VM. */
  name: z.string(),
  file: absolutePathSchema,
  /**
   * The VM writes to a `disk`. A `readOnly` file, such as a backing file or a disc, may serve other
   * VMs too. `state` is a domain's UEFI variables, or the state of a TPM.
   */
  use: z.enum(['disk', 'readOnly', 'state']),
  /** The operator has declared that every host sees it. The rest is then not looked at. */
  isShared: z.boolean(),
  sizeBytes: z.int().min(0),
  usedBytes: z.int().min(0),
  writtenMs: z.number(),
  /** As in `CopiedDisk`. */
  likeness: z.string().nullable(),
});

const imageSchema = z.object({
  drive: z.string(),
  file: z.string(),
  format: z.string(),
  backingFiles: z.array(z.string()),
  isShared: z.boolean(),
});

export type StoppedDomain = Parsed<typeof domainSchema>;
const domainSchema = domainLaunchSchema
  .pick({ uuid: true, xml: true, snapshots: true })
  .extend({ kind: z.literal('libvirt') });

export type StoppedVm = Parsed<typeof stoppedVmSchema>;
export const stoppedVmSchema = z.object({
  definition: z.discriminatedUnion('kind', [
    domainSchema,
    z.object({ kind: z.literal('qemu'), args: z.array(z.string()) }),
    z.object({ kind: z.literal('memory') }),
  ]),
  files: z.array(fileSchema).max(FILES_MAX),
  /** What the log is to know as the VM's images. */
  images: z.array(imageSchema).max(FILES_MAX),
});

export type StoppedLaunch = Parsed<typeof stoppedLaunchSchema>;
export const stoppedLaunchSchema = launchSchema.extend({ vm: stoppedVmSchema });

/** What the log says about a stopped VM. */
export interface LoggedVm {
  readonly name: string;
  /** With the paths of its current images. */
  readonly spec: StoredSpec;
  /** The images that `spec` writes to. */
  readonly writtenFiles: readonly string[];
  readonly images: readonly CurrentImage[];
  readonly lastEpoch: number;
}

/** A host's files and its libvirt. Each change may be repeated after a crash. */
export interface StoppedVmHost {
  /** Reads the VM as it is now. Fails if a file is missing, is out of date, or cannot be copied. */
  inspect(logged: LoggedVm, done: Completion<StoppedVm>): void;
  /** Adds the copied files to `rest`. */
  send(
    name: string,
    options: OutgoingOptions,
    rest: OutgoingMigration,
    done: Completion<OutgoingMigration>,
  ): void;
  /** Fails unless this host's allow list permits the VM, with its files as they are here now. */
  admit(description: GuestDescription<StoppedLaunch>, done: Completion<void>): void;
  /** `admit`, and a dry run of `receive`. */
  check(
    description: GuestDescription<StoppedLaunch>,
    done: Completion<MigrationWarnings | null>,
  ): void;
  /** Adds the copied files to `rest`. Until `settle`, the VM cannot start from them. */
  receive(
    options: IncomingOptions<StoppedLaunch>,
    rest: IncomingGuest,
    done: Completion<IncomingGuest>,
  ): void;
  /** Makes the VM ready to start on this host, which owns it. `arrived` names the copied files. */
  settle(
    name: string,
    vm: StoppedVm,
    arrived: readonly string[] | null,
    done: Completion<void>,
  ): void;
  /** Remembers the UEFI variables and TPM state that a VM, running or not, has just left here, unless they are shared. */
  noteDeparture(name: string, definition: Definition, sharedDisks: readonly string[]): void;
  /** Removes a domain that has left from libvirt. Its files stay. */
  retire(name: string, vm: StoppedVm, done: Completion<void>): void;
}

/** A file, or the directory of a TPM, as a definition names it. */
export interface NamedVmFile extends Pick<VmFile, 'name' | 'file' | 'use'> {
  /** Null if QEMU would go by the image's header. */
  readonly format: string | null;
  /** The VM starts without it. */
  readonly isOptional?: boolean;
}

type Definition = StoppedVm['definition'];

/** What the real `StoppedVmHost` asks of plain QEMU's driver or of libvirt's. */
export interface StoppedVmDriver<D extends Definition = Definition> {
  readonly disks: DiskHost;
  read(logged: LoggedVm): Promise<D>;
  filesOf(definition: D, writtenFiles: readonly string[]): Promise<readonly NamedVmFile[]>;
  /** Rejects unless the allow list permits the definition, and new images at these paths. */
  admit(name: string, definition: D, images: readonly string[]): Promise<void>;
  /** Rejects unless this host has what a start needs, with the files in `leftOut`. Returns warnings. */
  requireNeeds?(definition: D, leftOut: readonly string[]): Promise<readonly string[]>;
  /** Replaces what an earlier stay of the VM has left in libvirt. */
  define?(name: string, definition: D): Promise<void>;
  /** Adds the snapshots. It deletes none, because it may be repeated after the source has lost its own. */
  install?(name: string, definition: D): Promise<void>;
  undefine?(name: string, definition: D): Promise<void>;
}
