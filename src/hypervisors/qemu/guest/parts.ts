/** The dependencies of a `QemuGuest`. Production and the simulator each supply their own. */
import type { Clock } from '../../../ports/clock.ts';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type {
  GuestFiles,
  QemuInspector,
  SourceDisks,
  SourceMemory,
} from '../../../ports/qemu/guest.ts';
import type { QemuProcess } from '../../../ports/qemu/process.ts';

export interface QemuGuestParts {
  readonly process: QemuProcess;
  readonly clock: Clock;
  /** As recorded when the VM came under management, because a frozen QEMU cannot be asked. */
  readonly description: GuestDescription;
  readonly files: GuestFiles;
  readonly inspector: QemuInspector;
  readonly memory: SourceMemory;
  readonly disks: SourceDisks;
}
