/** A `QemuGuest` on a real QEMU process. */
import type { GuestDescription, GuestReference } from '../../../ports/hypervisor.ts';
import type { GuestCpu } from '../../../ports/qemu/cpu.ts';
import { DEFAULT_DIRECT_UNDER_KVM, type QemuBinary } from '../../../ports/vmm/host.ts';
import { EMPTY_LAUNCH } from '../../../ports/vmm/launch-data.ts';
import { systemClock } from '../../../system/clock.ts';
import type { Completion } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { GuestDisks } from '../../vmm/disks/guest-disks.ts';
import { realDiskHost, realProcessDisks } from '../../vmm/disks/images/host.ts';
import { DEFAULT_QEMU } from '../../vmm/launch.ts';
import type { Qmp, QmpClient } from '../../vmm/qmp.ts';
import { dataDirectoryOf } from '../../vmm/run-directory.ts';
import { cannotAccessDataDirectory } from '../confinement/confinement.ts';
import { readConsoleUrls } from '../consoles/listening.ts';
import { hostPageBytes } from '../direct/huge-pages.ts';
import { QemuGuest } from '../guest/guest.ts';
import { destinationSocketsOf } from '../host-files/destination-sockets.ts';
import { PendingCommands } from '../network/pending-commands.ts';
import { RecoveredNetworkArrival } from '../network/recovered-arrival.ts';
import type { QemuRecord } from '../run-directory.ts';
import { QemuWithSwtpm } from '../tpm/qemu-process.ts';
import { guestFiles } from './files.ts';
import { RealQemuInspector } from './inspector.ts';
import { RealLatchedProcess } from './latched-process.ts';
import { sourceMemory } from './source-memory.ts';

export interface RealQemuGuestDependencies {
  readonly reference: GuestReference;
  readonly record: QemuRecord;
  readonly runDirectory: string;
  /** Null if no connection is open yet. */
  readonly qmp: Qmp | null;
  /** Whether dwcp may copy a KVM guest's shared RAM itself, outside QEMU's migration stream. */
  readonly directUnderKvm?: boolean;
  /** This host's QEMU binary, needed to read the qcow2 images that the VM leaves behind. */
  readonly qemu?: QemuBinary;
}

export class RealQemuGuest extends QemuGuest {
  readonly runDirectory: string;
  readonly #process: RealLatchedProcess;
  readonly #inspector: RealQemuInspector;
  readonly #args: readonly string[];
  readonly #networkArrival: RecoveredNetworkArrival;
  #hostPageBytes: number | null = null;

  constructor(dependencies: RealQemuGuestDependencies) {
    const {
      reference,
      record,
      runDirectory,
      qmp,
      directUnderKvm = DEFAULT_DIRECT_UNDER_KVM,
    } = dependencies;
    const clock = systemClock();
    const unlatched = new QemuWithSwtpm(
      reference,
      runDirectory,
      qmp,
      cannotAccessDataDirectory(reference.pid),
    );
    const process = new RealLatchedProcess(unlatched, clock);
    const inspector = new RealQemuInspector(process, record, directUnderKvm);
    const description: GuestDescription = {
      kind: 'qemu',
      name: reference.name,
      memoryBytes: record.memoryBytes,
      pageBytes: PAGE_BYTES,
      machine: record.machine,
      launch: EMPTY_LAUNCH,
    };
    const dataDir = dataDirectoryOf(runDirectory);
    const host = realDiskHost({ dataDir, qemu: dependencies.qemu ?? DEFAULT_QEMU });
    const processDisks = realProcessDisks(reference.pid, runDirectory);
    super({
      process,
      clock,
      description,
      files: guestFiles(runDirectory, record, reference),
      inspector,
      memory: sourceMemory(process, record.memoryBytes),
      disks: new GuestDisks({
        monitor: process,
        process,
        clock,
        host,
        processDisks,
        description,
      }),
    });
    this.runDirectory = runDirectory;
    this.#process = process;
    this.#inspector = inspector;
    this.#args = record.args;
    this.#networkArrival = new RecoveredNetworkArrival(PendingCommands.of(dataDir), process);
  }

  /** Also refreshes `consoles`, because the monitor can move them without any event. */
  override refreshNeeds(done: Completion<void>): void {
    this.#networkArrival.poll();
    completeFromPromise(
      async () => readConsoleUrls(await this.qmp(), this.#args),
      (read) => {
        if (read.ok) this.consoles = read.value;
        super.refreshNeeds(done);
      },
    );
  }

  /** A destination that never took over may leave sockets behind. The kill does not wait for their storage. */
  override kill(done: Completion<void>): void {
    destinationSocketsOf(this.reference.pid, this.#args, this.runDirectory).then(
      (sockets) => sockets.discard(),
      () => {},
    );
    super.kill(done);
  }

  override get hostPageBytes(): number | null {
    if (this.#hostPageBytes !== null) return this.#hostPageBytes;
    const pageSizeOutcome = attempt(() => hostPageBytes(this.reference.pid));
    if (pageSizeOutcome.ok) this.#hostPageBytes = pageSizeOutcome.value;
    return this.#hostPageBytes;
  }

  qmp(): Promise<QmpClient> {
    return this.#process.qmp();
  }

  cpu(qmp?: QmpClient): Promise<GuestCpu | null> {
    return this.#inspector.cpu(qmp);
  }
}
