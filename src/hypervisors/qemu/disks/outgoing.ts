/**
 * The source's end of a move with disks. Whole disks go first, because memory sent meanwhile would be dirtied again.
 * Later rounds cover both disks and memory. After the guest stops, QEMU delays its switchover until the last block is
 * read.
 */
import { setTimeout as delay } from 'node:timers/promises';
import type {
  MemoryRoad,
  OutgoingMigration,
  OutgoingOptions,
  RoundReport,
  TransferProgress,
} from '../../../ports/hypervisor.ts';
import { type Stretch, stretchAt, stretchesOf } from '../../../protocols/migration/page-space.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import type { QemuGuest } from '../guest.ts';
import { isOver, queryMigration } from '../migrate.ts';
import type { Qmp } from '../qmp.ts';
import { dataDirectoryOf } from '../run-directory.ts';
import type { DiskSender } from './disk-sender.ts';
import { stopDiskServer } from './disk-server.ts';
import { checkStillCopied } from './find-disks.ts';
import { Departure } from './images/departure.ts';
import { laneOf } from './page-batches.ts';
import { SurveySender } from './survey.ts';

export interface OutgoingWithDisksParts {
  readonly memory: OutgoingMigration;
  readonly guest: QemuGuest;
  readonly qmp: Qmp;
  readonly senders: readonly DiskSender[];
  readonly options: OutgoingOptions;
}

const POLL_MS = 2;

export class OutgoingWithDisks implements OutgoingMigration {
  readonly memory: MemoryRoad;
  readonly comparesBefore: boolean;
  readonly uncompared: string | null;
  readonly #parts: OutgoingWithDisksParts;
  readonly #stretches: readonly Stretch[];
  readonly #departure: Departure;
  #cue: SurveySender | null = null;
  /** The senders' current work, which an abort must wait for. Never rejects. */
  #working: Promise<unknown> = Promise.resolve();
  #areDisksWhole = false;
  #isClosed = false;

  constructor(parts: OutgoingWithDisksParts) {
    const { memory, guest, senders, options } = parts;
    this.#parts = parts;
    this.memory = memory.memory ?? { road: 'direct', reason: null };
    this.comparesBefore = memory.comparesBefore ?? false;
    this.uncompared = memory.uncompared ?? null;
    const disks = senders.map(({ disk }) => disk);
    this.#stretches = stretchesOf({ ...guest.description, disks });
    const { migrationId, epoch, digestKey } = options;
    const host = { dataDir: dataDirectoryOf(guest.runDirectory), qemu: guest.qemu, digestKey };
    this.#departure = new Departure(host, { vm: guest.reference.name, migrationId, epoch }, disks);
  }

  round(done: Completion<RoundReport>): void {
    const work = async (): Promise<RoundReport> => {
      const [memory] = await Promise.all([
        promised<RoundReport>((reported) => this.#parts.memory.round(reported)),
        this.#each((sender) => sender.pass().then(() => sender.landed())),
      ]);
      await this.#each((sender) => sender.measure());
      return memory;
    };
    this.#report(() => (this.#areDisksWhole ? work() : this.#sendWholeDisks().then(work)), done);
  }

  throttle(percent: number, done: Completion<void>): void {
    this.#parts.memory.throttle(percent, done);
  }

  progress(): TransferProgress {
    const { senders, memory, guest } = this.#parts;
    const disks = senders.map((sender) => {
      return { file: sender.offer.file, wireBytes: sender.counters().wireBytes };
    });
    // QEMU reports remaining memory only after its migration starts.
    const waiting = this.#areDisksWhole ? {} : { remainingBytes: guest.description.memoryBytes };
    return senders.reduce(withDisk, { ...memory.progress(), ...waiting, disks });
  }

  stopAndCopy(done: Completion<RoundReport>): void {
    const { memory, senders, qmp } = this.#parts;
    // Naming ends here, because a refused name would add a round trip to the downtime.
    for (const sender of senders) sender.stopNaming();
    this.#report(async () => {
      const stopped = await promised<RoundReport>((reported) => memory.stopAndCopy(reported));
      await this.#awaitSwitchover();
      await this.#each((sender) => sender.pass().then(() => checkStillCopied(qmp, sender.disk)));
      await qmp.ask('migrate-continue', { state: 'pre-switchover' });
      await this.#each((sender) => sender.landed());
      return stopped;
    }, done);
  }

  fence(done: Completion<void>): void {
    complete(async () => {
      await this.#each((sender) => sender.checkAllSent());
      await promised<void>((fenced) => this.#parts.memory.fence(fenced));
      if (!this.#isClosed) this.#departure.note();
    }, done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const index = stretchAt(this.#stretches, firstPage);
    const sender = this.#parts.senders[index - 1];
    if (sender === undefined) return this.#parts.memory.digests(firstPage, pageCount, done);
    const first = firstPage - (this.#stretches[index]?.firstPage ?? 0);
    complete(() => this.#departure.digests(sender.disk, first, pageCount), done);
  }

  abort(done: Completion<void>): void {
    const { memory, guest, qmp } = this.#parts;
    const closed = this.#close();
    complete(async () => {
      try {
        this.#departure.revoke();
      } finally {
        await promised<void>((runs) => memory.abort(runs));
      }
      await Promise.all([closed, this.#working]);
      // A failure is harmless: the guest runs, and the next move cleans up.
      await stopDiskServer(qmp, guest.runDirectory).catch(() => {});
    }, done);
  }

  destroySource(done: Completion<void>): void {
    void this.#close().then(() => this.#parts.memory.destroySource(done));
  }

  detach(): void {
    void this.#close();
    this.#parts.memory.detach?.();
  }

  writeReturn(bytes: Uint8Array): void {
    this.#parts.memory.writeReturn(bytes);
  }

  async #sendWholeDisks(): Promise<void> {
    const { senders, options } = this.#parts;
    if (senders.some(({ offer }) => offer.isSurveyed)) {
      this.#cue = new SurveySender(laneOf(options, senders.length), 0);
      await this.#cue.end();
    }
    await this.#each((sender) => sender.firstPass());
    for (const sender of senders) sender.startNaming();
    this.#areDisksWhole = true;
  }

  /** Before its switch QEMU has drained its disks, still owns them, and lets nobody run the guest. */
  async #awaitSwitchover(): Promise<void> {
    const { qmp } = this.#parts;
    for (;;) {
      const info = await queryMigration(qmp);
      if (info.status === 'pre-switchover') return;
      if (isOver(info)) {
        const what = `QEMU's migration is ${info.status} before the last block was sent`;
        throw new DwcpError('ERR_DWCP_GUEST_FAILED', what);
      }
      await delay(POLL_MS);
    }
  }

  async #each(work: (sender: DiskSender) => Promise<void>): Promise<void> {
    const all = this.#isClosed ? [] : this.#parts.senders.map(work);
    if (all.length > 0) this.#working = Promise.allSettled(all);
    await Promise.all(all);
    if (this.#isClosed) throw new DwcpError('ERR_DWCP_CANCELLED', 'the move has ended');
  }

  /** Adds the disks' figures to the memory report of `work`. */
  #report(work: () => Promise<RoundReport>, done: Completion<RoundReport>): void {
    const sumOf = (key: 'sentPages' | 'remainingBytes'): number =>
      this.#parts.senders.reduce((sum, sender) => sum + sender[key], 0);
    const startedMs = performance.now();
    const pagesBefore = sumOf('sentPages');
    const report = (memory: RoundReport): RoundReport => ({
      ...memory,
      sentPages: memory.sentPages + sumOf('sentPages') - pagesBefore,
      remainingBytes: memory.remainingBytes + sumOf('remainingBytes'),
      elapsedUs: Math.max(1, Math.round((performance.now() - startedMs) * 1000)),
    });
    complete(() => work().then(report), done);
  }

  #close(): Promise<void> {
    this.#isClosed = true;
    this.#cue?.close();
    for (const sender of this.#parts.senders) sender.close();
    return this.#departure.close();
  }
}

function withDisk(sum: TransferProgress, sender: DiskSender): TransferProgress {
  const disk = sender.counters();
  return {
    ...sum,
    zeroPages: sum.zeroPages + disk.zeroPages,
    duplicatePages: sum.duplicatePages + disk.duplicatePages,
    deltaPages: sum.deltaPages + disk.deltaPages,
    compressedPages: sum.compressedPages + disk.compressedPages,
    rawPages: sum.rawPages + disk.rawPages,
    rawBytes: sum.rawBytes + disk.rawBytes,
    wireBytes: sum.wireBytes + disk.wireBytes,
    ackedBytes: sum.ackedBytes + disk.ackedBytes,
    remainingBytes: sum.remainingBytes + sender.remainingBytes,
  };
}
