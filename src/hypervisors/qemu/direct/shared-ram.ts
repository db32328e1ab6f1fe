/** The direct road's view of QEMU and of its RAM files. The simulator has a twin of each interface. */
import type { PageSet, Region } from '../../../ports/memory.ts';
import type { PageHost } from '../../../ports/memory-process.ts';
import type { Completion, DwcpError } from '../../../util/errors.ts';
import type { WrittenMemory } from '../../page-rounds.ts';

export interface RamRegion extends Region {
  /** A file was truncated or its file system is full, so that pages read as zeros. */
  readonly isLost: boolean;
}

/** The RAM of a twin, mapped into the agent. */
export interface TwinRam {
  readonly host: PageHost;
  /** Lists the pages that nobody has touched so far. */
  readonly holes: () => PageSet;
  /** Whether QEMU itself has read or written the page. Absent where loading the devices never writes to RAM. */
  readonly isTouchedByQemu?: (page: number) => boolean;
  readonly region: RamRegion;
}

/** The source's QEMU for the time of one move. */
export interface LeavingQemu {
  readonly memory: WrittenMemory & { readonly region: RamRegion };
  /** The socket to which QEMU writes its devices. */
  readonly devicesPath: string;
  /** The guest was stopped outside the move, and must arrive stopped. */
  readonly isHeld: boolean;
  /** The listener hears null once guest and disks stand still, and an error whenever QEMU's migration fails. */
  listen(listener: (error: DwcpError | null) => void): void;
  /** Fails when the VM differs from the VM that its twin was made from. */
  checkUnchanged(done: Completion<void>): void;
  /** QEMU stops its guest, drains the disks, tells the listener and waits. */
  stop(): void;
  /** Completes when QEMU begins to write its devices. */
  sendDevices(done: Completion<void>): void;
  freeze(done: Completion<void>): void;
  /** Thaws QEMU, ends its migration, and resumes a guest that the move stopped. */
  giveBack(done: Completion<void>): void;
  kill(done: Completion<void>): void;
  /** The listener hears no more, and no device is sent any more. */
  close(): void;
}
