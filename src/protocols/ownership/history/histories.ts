/**
 * The replicated table of VM histories. A history holds the facts that decide whether a VM may run,
 * such as where its current disks are. They must survive the VM's stop and the loss of any host's
 * local records. The table is kept only after the cluster has upgraded to data format 3.
 */

import type {
  CurrentImage,
  RunReportCommand,
  VmHistory,
} from '../../../ports/ownership/history.ts';
import type { OwnershipRefusal, VmOwnership } from '../../../ports/ownership/types.ts';
import { type ByteReader, ByteWriter } from '../bytes.ts';
import { hostDeclaredOffBy } from '../host-leases.ts';
import { readHistory, writeHistory } from './codec.ts';
import { isReportRedundant, mergeReportedImages } from './images.ts';

/**
 * Limits on the VM histories. They keep log snapshots small, since each snapshot contains every
 * history. Sizes are in characters.
 */
export interface HistoryLimits {
  /**
   * The number of histories kept for VMs that are neither running nor defined. The oldest are
   * dropped.
   */
  readonly unusedHistoriesMax: number;
  readonly imageRecordCharsPerVmMax: number;
  readonly totalImageRecordCharsMax: number;
}

const HISTORY_LIMITS: HistoryLimits = {
  unusedHistoriesMax: 1024,
  imageRecordCharsPerVmMax: 32 << 10,
  totalImageRecordCharsMax: 8 << 20,
};
/**
 * A fixed size added for each file or drive name, so that the size limits also bound the number of
 * empty names.
 */
const NAME_OVERHEAD_CHARS = 16;

const EMPTY_HISTORY: VmHistory = {
  lastEpoch: 0,
  lastOwner: '',
  migratedFrom: null,
  claimedFrom: null,
  ranEpoch: 0,
  copyingMigration: null,
  images: [],
  isSameRun: false,
  unreportedOn: null,
  revision: 0,
};

export class VmHistories {
  readonly #isVmInUse: (vm: string) => boolean;
  readonly #limits: HistoryLimits;
  /**
   * The histories, ordered by each VM's last change of owner. That order is the same on every
   * replica.
   */
  #historyByVm = new Map<string, VmHistory>();
  #previousEpochByVm = new Map<string, number>();
  #lastRevision = 0;
  #totalImageRecordChars = 0;

  /** `isVmInUse` tells whether the VM has an owner or a definition. */
  constructor(isVmInUse: (vm: string) => boolean, limits: HistoryLimits = HISTORY_LIMITS) {
    this.#isVmInUse = isVmInUse;
    this.#limits = limits;
  }

  get(vm: string): VmHistory | null {
    return this.#historyByVm.get(vm) ?? null;
  }

  /** The VM's epoch before `lastEpoch`, or 0 if that is unknown. */
  previousEpochOf(vm: string): number {
    return this.#previousEpochByVm.get(vm) ?? 0;
  }

  /** Call it before `onOwnerChanged`. */
  rememberPreviousEpoch(vm: string): void {
    this.#previousEpochByVm.set(vm, this.get(vm)?.lastEpoch ?? 0);
  }

  /** Updates a VM's history when the VM gets a new owner or a new ownership epoch. */
  onOwnerChanged({ vm, owner, epoch, by }: VmOwnership): void {
    const before = this.get(vm) ?? EMPTY_HISTORY;
    const hasCopiedDisks = by.type === 'migrated' && by.migrationId === before.copyingMigration;
    this.#historyByVm.delete(vm);
    this.#historyByVm.set(vm, {
      ...before,
      lastEpoch: epoch,
      lastOwner: owner,
      migratedFrom: by.type === 'migrated' ? by.from : null,
      claimedFrom: hostDeclaredOffBy(by) ?? before.claimedFrom,
      copyingMigration: null,
      isSameRun: before.isSameRun && by.type === 'migrated',
    });
    if (hasCopiedDisks) this.markImagesUnreported(vm, owner);
  }

  /** The recorded images may be outdated, until `host` reports the ones that the VM has there. */
  markImagesUnreported(vm: string, host: string): void {
    this.#updateHistory(vm, { unreportedOn: host, revision: ++this.#lastRevision });
  }

  /** A forced recovery gave the VM a new epoch, without taking it from a host. */
  onForcedRecovery({ vm, owner, epoch }: Pick<VmOwnership, 'vm' | 'owner' | 'epoch'>): void {
    const before = this.get(vm) ?? EMPTY_HISTORY;
    this.#previousEpochByVm.delete(vm);
    const clearedFields = { migratedFrom: null, claimedFrom: null, copyingMigration: null };
    this.#historyByVm.set(vm, { ...before, ...clearedFields, lastEpoch: epoch, lastOwner: owner });
  }

  evictUnusedHistories(): void {
    const unusedHistories = [...this.#historyByVm].filter(([vm]) => !this.#isVmInUse(vm));
    for (const [vm, { images }] of unusedHistories.slice(0, -this.#limits.unusedHistoriesMax)) {
      this.#historyByVm.delete(vm);
      this.#previousEpochByVm.delete(vm);
      this.#totalImageRecordChars -= imageRecordCharsOf(images);
    }
  }

  /**
   * Records that this migration copies disks: once it commits, the source's images are outdated.
   */
  recordDiskCopy(vm: string, migrationId: string): void {
    this.#updateHistory(vm, { copyingMigration: migrationId });
  }

  /**
   * Records that the VM ran. A report is accepted after the VM stopped, but not after its owner
   * changed. Returns null on success.
   */
  recordRun(report: RunReportCommand): OwnershipRefusal | null {
    const { vm, epoch, host } = report;
    const history = this.get(vm);
    if (history === null) return 'unknownVm';
    if (history.lastEpoch !== epoch) return 'otherEpoch';
    if (history.lastOwner !== host) return 'otherOwner';
    if (isReportRedundant(history, report) && history.unreportedOn === null) return null;
    const revision = ++this.#lastRevision;
    const images = mergeReportedImages(history, report, revision);
    const size =
      this.#totalImageRecordChars - imageRecordCharsOf(history.images) + imageRecordCharsOf(images);
    const { imageRecordCharsPerVmMax, totalImageRecordCharsMax } = this.#limits;
    if (imageRecordCharsOf(images) > imageRecordCharsPerVmMax || size > totalImageRecordCharsMax) {
      this.#updateHistory(vm, { ranEpoch: epoch, unreportedOn: host, revision });
      return 'full';
    }
    this.#totalImageRecordChars = size;
    this.#updateHistory(vm, {
      ranEpoch: epoch,
      images,
      isSameRun: true,
      unreportedOn: null,
      revision,
    });
    return null;
  }

  onHostStarted(host: string): void {
    for (const [vm, { claimedFrom }] of this.#historyByVm) {
      if (claimedFrom === host) this.#updateHistory(vm, { claimedFrom: null });
    }
  }

  /**
   * The VMs in use whose only current disks or memory may be on `host`. The memory counts if the VM
   * migrated away from `host` and has not yet been reported as running on its new owner.
   */
  vmsWithLastCopyOn(host: string, isOwned: (vm: string) => boolean): readonly string[] {
    return [...this.#historyByVm].flatMap(([vm, history]) => {
      const { images, unreportedOn, migratedFrom, ranEpoch, lastEpoch } = history;
      const hasDisks =
        unreportedOn === host ||
        images.some((image) => image.drive !== null && image.host === host);
      const hasFrozenCopy = migratedFrom === host && ranEpoch < lastEpoch && isOwned(vm);
      return (hasDisks && this.#isVmInUse(vm)) || hasFrozenCopy ? vm : [];
    });
  }

  write(writer: ByteWriter): void {
    writer.number(this.#lastRevision);
    writer.list([...this.#historyByVm], ([vm, history]) =>
      writer.appendWithoutCopy(encodeHistoryCached(vm, history)),
    );
  }

  /**
   * Restores the histories from a snapshot. If the snapshot ends before this section, there are
   * none.
   */
  read(reader: ByteReader): void {
    const isSectionAbsent = reader.isWhole;
    this.#lastRevision = isSectionAbsent ? 0 : reader.number();
    this.#historyByVm = new Map(isSectionAbsent ? [] : reader.list(() => readHistoryEntry(reader)));
    this.#totalImageRecordChars = 0;
    for (const { images } of this.#historyByVm.values())
      this.#totalImageRecordChars += imageRecordCharsOf(images);
  }

  writePreviousEpochs(writer: ByteWriter): void {
    for (const vm of this.#historyByVm.keys()) writer.number(this.previousEpochOf(vm));
  }

  /** Follows `read`. `reader` is null for a snapshot of an earlier format. */
  readPreviousEpochs(reader: ByteReader | null): void {
    const vms = [...this.#historyByVm.keys()];
    this.#previousEpochByVm = new Map(reader && vms.map((vm) => [vm, reader.number()]));
  }

  #updateHistory(vm: string, change: Partial<VmHistory>): void {
    const history = this.get(vm);
    if (history !== null) this.#historyByVm.set(vm, { ...history, ...change });
  }
}

/** A history never changes and belongs to one VM, so it is encoded once for all snapshots. */
const historyEncodingCache = new WeakMap<VmHistory, Uint8Array>();

function encodeHistoryCached(vm: string, history: VmHistory): Uint8Array {
  const cachedEncoding = historyEncodingCache.get(history);
  if (cachedEncoding !== undefined) return cachedEncoding;
  const writer = new ByteWriter().name(vm);
  writeHistory(writer, history);
  const bytes = writer.finish();
  historyEncodingCache.set(history, bytes);
  return bytes;
}

function readHistoryEntry(reader: ByteReader): readonly [string, VmHistory] {
  const [entry, bytes] = reader.readWithRawBytes(
    () => [reader.name(), readHistory(reader)] as const,
  );
  historyEncodingCache.set(entry[1], bytes);
  return entry;
}

function imageRecordCharsOf(images: readonly CurrentImage[]): number {
  let size = 0;
  for (const { drive, file, format, formerFiles } of images) {
    size += 3 * NAME_OVERHEAD_CHARS + (drive?.length ?? 0) + file.length + format.length;
    for (const { length } of formerFiles) size += NAME_OVERHEAD_CHARS + length;
  }
  return size;
}
