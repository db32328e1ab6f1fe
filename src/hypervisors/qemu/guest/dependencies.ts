/** The dependencies of a `QemuGuest`. Production and the simulator each supply their own. */
import type { Clock } from '../../../ports/clock.ts';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { GuestFiles, QemuInspector, SourceMemory } from '../../../ports/qemu/guest.ts';
import type { SourceDisks } from '../../../ports/vmm/source-disks.ts';
import type { LatchedProcess } from './latched-process.ts';

export interface QemuGuestDependencies {
  /** The inspector, the memory and the disks must reach QEMU through this too. */
  readonly process: LatchedProcess;
  readonly clock: Clock;
  /**
   * The VM's description, saved when dwcp began to manage it, because a frozen QEMU cannot be
   * queried.
   */
  readonly description: GuestDescription;
  readonly files: GuestFiles;
  readonly inspector: QemuInspector;
  readonly memory: SourceMemory;
  readonly disks: SourceDisks;
}
