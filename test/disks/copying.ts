/** The two ends of one disk's copy on a real QEMU and a real link, without agents. */
import assert from 'node:assert/strict';
import { DiskSender } from '../../src/hypervisors/vmm/disks/disk-sender.ts';
import { findDisks } from '../../src/hypervisors/vmm/disks/find-disks.ts';
import { GuestDisks } from '../../src/hypervisors/vmm/disks/guest-disks.ts';
import { realDiskHost, realProcessDisks } from '../../src/hypervisors/vmm/disks/images/host.ts';
import { readDrives } from '../../src/hypervisors/vmm/inventory.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { DiskCopyOptions, GuestDescription } from '../../src/ports/hypervisor.ts';
import type { DiskHost, DiskWriter, ProcessDisks } from '../../src/ports/vmm/disk-host.ts';
import type { TargetImage } from '../../src/ports/vmm/disk-images.ts';
import type { CopiedDisk, DiskParameters } from '../../src/ports/vmm/disk-parameters.ts';
import type { QemuProcess } from '../../src/ports/vmm/process.ts';
import { addBitmapArguments, homeBitmapName } from '../../src/protocols/vmm/disks/bitmaps.ts';
import { transferOptionsForDisk } from '../../src/protocols/vmm/disks/copied-disks.ts';
import type { CopyTask } from '../../src/protocols/vmm/disks/copy.ts';
import { diskOfferOf } from '../../src/protocols/vmm/disks/targets.ts';
import { systemClock } from '../../src/system/clock.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runSteps } from '../../src/util/steps.ts';
import { DIGEST_KEY, type Pair } from '../transports/bulk-pair.ts';
import { MIB, testQemu } from './images.ts';

export interface Copy {
  readonly sender: DiskSender;
  readonly writer: DiskWriter;
  run(task: CopyTask): Promise<void>;
  survey(): Promise<void>;
  close(): Promise<void>;
}

export class CopySource {
  readonly description: GuestDescription = {
    name: 'vm1',
    memoryBytes: 32 * MIB,
    pageBytes: 4096,
  } as GuestDescription;
  readonly clock: ReturnType<typeof systemClock> = systemClock();
  readonly process: QemuProcess;
  readonly host: DiskHost;
  readonly processDisks: ProcessDisks;
  readonly disks: GuestDisks;
  readonly #qmp: Qmp;
  #copies = 0;

  constructor(qmp: Qmp, directory: string) {
    this.#qmp = qmp;
    this.process = { execute: qmp.execute.bind(qmp) } as QemuProcess;
    this.host = realDiskHost({ dataDir: directory, qemu: testQemu() });
    this.processDisks = realProcessDisks(0, directory);
    this.disks = new GuestDisks({ ...this, monitor: this.process });
  }

  async find(options: DiskCopyOptions, declared: readonly string[] = []): Promise<DiskParameters> {
    const { process, host } = this;
    const drives = await readDrives(this.#qmp, '/');
    const source = { process, files: host.files, drives, declaredSharedFiles: new Set(declared) };
    return toPromise((done) => runSteps(this.clock, findDisks(source, options), done));
  }

  async addHomeBitmap(disk: CopiedDisk, epoch: number): Promise<void> {
    await this.#qmp.ask(
      'block-dirty-bitmap-add',
      addBitmapArguments(disk, homeBitmapName(disk.name, epoch)),
    );
  }

  /** The VM will run under epoch 3. */
  async open(pair: Pair, place: Pick<TargetImage, 'disk' | 'file' | 'holds'>): Promise<Copy> {
    const { process, clock, host, processDisks } = this;
    const target = { ...place, base: null, hasMedium: false, isOversized: false, record: null };
    const writer = await toPromise<DiskWriter>((done) => host.openWriter(target, DIGEST_KEY, done));
    this.#copies += 1;
    const name = { transferId: this.#copies, epoch: 3, digestKey: DIGEST_KEY };
    writer.receive(transferOptionsForDisk({ ...name, link: pair.target }, 0), assert.fail);
    await toPromise<void>((done) => this.disks.startNbdServer(done));
    const lane = transferOptionsForDisk({ ...name, link: pair.source }, 0);
    const offer = diskOfferOf(target, writer, true);
    const outgoing = { disk: place.disk, offer };
    const reader = host.openReader(outgoing, lane, processDisks.socketPath);
    const sender = new DiskSender({ ...outgoing, monitor: process, clock, lane, reader });
    return {
      sender,
      writer,
      run: (task) => toPromise((done) => sender.run(task, done)),
      survey: async () => {
        if (offer.isSurveyed)
          await toPromise<void>((done) =>
            writer.sendBlockHashes(offer.holds !== 'departure', done),
          );
      },
      close: () => {
        sender.close();
        return toPromise((done) => writer.close(done));
      },
    };
  }
}
