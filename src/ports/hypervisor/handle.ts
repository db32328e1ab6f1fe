/** How a program names a VM for a node to start or adopt. */

import type { ProcessKind } from '../guest-kinds.ts';
import type { QemuSettings } from '../vmm/host.ts';
import type { OnProgress } from '../vmm/progress.ts';
import type { Guest } from './guest.ts';

/** Describes a VM to start or adopt. Created by `memoryGuest(...)` or `qemuGuest(...)`. */
export interface GuestHandle {
  readonly kind: ProcessKind;
  readonly name: string;
  /** Only of a memory guest. */
  readonly memoryBytes?: number;
  /** Throws a `DwcpError` for invalid options. Runs before the guest is registered or started. */
  readonly check?: () => void;
  readonly open: (host: GuestHostSettings) => Promise<Guest>;
  /** Lets the node search for other writers of the VM's disks before `open`. */
  readonly describeQemu?: () => Promise<QemuToManage>;
  /** True if `open` takes over a running process. By default, `open` starts a new process. */
  readonly adoptsProcess?: boolean;
  /**
   * Applies this handle's declarations (such as shared disks) to an already managed VM of the same
   * name. Returns false when `pid` is a different process.
   */
  readonly declareAgain?: (host: {
    readonly dataDir: string;
    readonly pid: number;
  }) => Promise<boolean>;
}

/** The host's settings for opening a guest. */
export interface GuestHostSettings extends QemuSettings {
  readonly dataDir: string;
  readonly onProgress?: OnProgress | undefined;
}

/** A QEMU to start with `args`, or one that runs. */
export type QemuToManage = { readonly sharedDisks: readonly string[] } & (
  | { readonly args: readonly string[] }
  | { readonly pid: number | null }
);
