/** The disks of a VM, as the source of a migration describes and sends them. */

import type { Completion } from '../../util/errors.ts';
import type { OutgoingMigration, OutgoingOptions } from '../hypervisor.ts';

export interface SourceDisks {
  /**
   * Opens a migration that copies `options.disks` as well as the VM's memory. `openMemory` opens
   * the part that copies the memory.
   */
  openOutgoing(
    options: OutgoingOptions,
    openMemory: (done: Completion<OutgoingMigration>) => void,
    done: Completion<OutgoingMigration>,
  ): void;
  /** Stops the NBD server that dwcp started in QEMU, if any, and removes its dirty bitmaps. */
  stopNbdServer(done: Completion<void>): void;
  /**
   * Starts and stops the NBD server as a test. QEMU has only one, and there is no other way to
   * learn whether another program uses it.
   */
  probeNbdServer(done: Completion<void>): void;
  /** Removes the NBD server and dirty bitmaps that an agent left in QEMU by dying mid-migration. */
  removeLeftovers(done: Completion<void>): void;
  /**
   * Records that the disk images which the VM has open hold its current data. May call
   * `done` at once.
   */
  recordImagesAsCurrent(done: Completion<void>): void;
}
