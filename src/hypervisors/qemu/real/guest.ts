/** A `QemuGuest` on a real QEMU process. */
import {
  DIRECT_UNDER_KVM,
  type GuestDescription,
  type GuestReference,
  type QemuBinary,
} from '../../../ports/hypervisor.ts';
import type { SourceDisks } from '../../../ports/qemu/guest.ts';
import { systemClock } from '../../../system/clock.ts';
import { complete, promised } from '../../../util/promised.ts';
import type { GuestCpu } from '../cpu/guest-cpu.ts';
import { removePassBitmaps } from '../disks/dirty-bitmaps.ts';
import { startDiskServer, stopDiskServer } from '../disks/disk-server.ts';
import { filesOpenIn } from '../disks/images/files.ts';
import { ImageRecords } from '../disks/images/records.ts';
import { openOutgoing } from '../disks/open-outgoing.ts';
import { QemuGuest } from '../guest/guest.ts';
import { DEFAULT_QEMU } from '../launch.ts';
import { PAGE_BYTES } from '../memory.ts';
import { RealQemuProcess } from '../process.ts';
import type { Qmp } from '../qmp.ts';
import { dataDirectoryOf, type QemuRecord } from '../run-directory.ts';
import { guestFiles } from './files.ts';
import { RealInspector } from './inspector.ts';
import { sourceMemory } from './source-memory.ts';

export interface RealQemuGuestParts {
  readonly reference: GuestReference;
  readonly record: QemuRecord;
  readonly runDirectory: string;
  /** Null when nobody is connected yet. */
  readonly qmp: Qmp | null;
  /** The host's `migrations.directUnderKvm`. */
  readonly directUnderKvm?: boolean;
  /** This host's QEMU binary, needed to read the qcow2 images that the VM leaves behind. */
  readonly qemu?: QemuBinary;
}

export class RealQemuGuest extends QemuGuest {
  readonly runDirectory: string;
  readonly qemu: QemuBinary;
  readonly #process: RealQemuProcess;
  readonly #inspector: RealInspector;

  constructor(parts: RealQemuGuestParts) {
    const { reference, record, runDirectory, qmp, directUnderKvm = DIRECT_UNDER_KVM } = parts;
    const process = new RealQemuProcess(reference, runDirectory, qmp);
    const inspector = new RealInspector(process, record, directUnderKvm);
    const description: GuestDescription = {
      kind: 'qemu',
      name: reference.name,
      memoryBytes: record.memoryBytes,
      pageBytes: PAGE_BYTES,
      machine: record.machine,
      launch: { args: record.args, sharedDisks: record.sharedDisks },
    };
    super({
      process,
      clock: systemClock(),
      description,
      files: guestFiles(runDirectory, record),
      inspector,
      memory: sourceMemory(process, record.memoryBytes),
      disks: sourceDisks(process, () => this),
    });
    this.runDirectory = runDirectory;
    this.qemu = parts.qemu ?? DEFAULT_QEMU;
    this.#process = process;
    this.#inspector = inspector;
  }

  qmp(): Promise<Qmp> {
    return this.#process.qmp();
  }

  cpu(): Promise<GuestCpu | null> {
    return this.#inspector.cpu();
  }
}

function sourceDisks(process: RealQemuProcess, guest: () => RealQemuGuest): SourceDisks {
  const { runDirectory } = process;
  const { name, pid } = process.reference;
  const stopServer = async (): Promise<void> => stopDiskServer(await process.qmp(), runDirectory);
  return {
    openOutgoing: (options, openMemory, done) =>
      complete(() => openOutgoing(guest(), options, () => promised(openMemory)), done),
    stopServer: (done) => complete(stopServer, done),
    tryServer: (done) =>
      complete(
        async () => startDiskServer(await process.qmp(), runDirectory).then(stopServer),
        done,
      ),
    removeLeftovers: (done) =>
      complete(() => stopServer().then(async () => removePassBitmaps(await process.qmp())), done),
    settle: () =>
      new ImageRecords(dataDirectoryOf(runDirectory)).settle(name, filesOpenIn(pid) ?? []),
  };
}
