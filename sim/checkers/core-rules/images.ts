/** What a host's image records must say at each step of a copy, and which images it may boot or overwrite. */
import { definitionOf, resolveBootSpec } from '../../../src/actors/vms/boot-spec.ts';
import { RecordIndex } from '../../../src/hypervisors/vmm/disks/images/record-index.ts';
import { ImageRecords } from '../../../src/hypervisors/vmm/disks/images/records.ts';
import type {
  FoundImage,
  ImageFileQueries,
  ImageRecord,
  RecordedImages,
  TargetImage,
} from '../../../src/ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../../src/ports/vmm/disk-parameters.ts';
import {
  checkImagesCurrent,
  keepImageForRetry,
  markImagesCurrent,
  markImagesOutdated,
  type ReservationChange,
  reserveImage,
  undoImageReservation,
} from '../../../src/protocols/vmm/disks/records.ts';
import { chooseTargets } from '../../../src/protocols/vmm/disks/targets.ts';
import type { TargetOverwriteEvidence } from '../../../src/protocols/volumes/overwrite.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { SimRecordFiles } from '../../hypervisor/record-files.ts';
import { withDisk } from '../../operations/site/catalog.ts';
import { type CoreFixture, type CoreRules, GIB, OWNER, SELF } from './fixture.ts';

const FILE = '/images/staged.raw';
const SIZE_BYTES = 4096;
const WRITTEN_MS = 7;
const DISK = {
  name: 'vda',
  file: FILE,
  format: 'raw',
  sizeBytes: SIZE_BYTES,
  topBytes: SIZE_BYTES,
  likeness: null,
  target: FILE,
  mayOverwrite: false,
} as CopiedDisk;
const EVIDENCE = {
  found: { identity: {} },
  samples: null,
  sources: [],
  overlappingUsedVolume: null,
} as unknown as TargetOverwriteEvidence;

/** Keeps only what was written durably, as after a power loss. */
class DurableFiles extends SimRecordFiles {
  override write(path: string, text: string, durability?: 'durable'): void {
    if (durability === 'durable') super.write(path, text, durability);
  }
}

/** A host with one image, and the shipped records of it. */
class Image {
  readonly texts = new DurableFiles();
  readonly files: ImageFileQueries;
  readonly records: RecordedImages;
  readonly #store: ImageRecords;
  readonly migration: Pick<ImageRecord, 'vm' | 'epoch' | 'migrationId'>;
  found: FoundImage = {
    isDevice: false,
    isBusy: false,
    fileBytes: SIZE_BYTES,
    usedBytes: SIZE_BYTES,
    writtenMs: WRITTEN_MS,
    qcow2: null,
  };

  constructor({ run: { vm, epoch } }: CoreFixture) {
    this.migration = { vm, epoch, migrationId: 'staged' };
    this.files = {
      inspect: () => this.found,
      identityOf: (file) => file,
      identityOrRealPathOf: (file) => file,
      isDevice: () => false,
      fileBytes: () => this.found.fileBytes,
      isFreeingSpaceFor: () => false,
      writtenMs: () => this.found.writtenMs,
      inodeOf: () => null,
      isOnNetworkStorage: () => false,
      whyCannotCreate: () => null,
      freeSpaceFor: () => ({ fileSystem: 1, directory: '/', freeBytes: GIB, sizeBytes: GIB }),
    };
    const index = new RecordIndex();
    this.#store = new ImageRecords('/data', { files: this.texts, indexOf: () => index });
    this.records = this.#store.seenThrough(this.files);
  }

  get isStale(): boolean {
    return refuses(() => {
      this.#store.requireReadable(this.migration.vm);
      checkImagesCurrent(this.records, [FILE]);
    });
  }

  apply(changes: readonly ReservationChange[]): void {
    for (const change of changes) {
      if (change.type === 'writeRecord') this.#store.write(this.records.identify(change.record));
      if (change.type === 'removeRecord')
        for (const record of this.records.recordsOfFiles([change.file])) this.#store.remove(record);
    }
  }

  settle(): void {
    this.apply(markImagesCurrent(this.migration.vm, [FILE], this));
  }

  depart(): void {
    this.apply(markImagesOutdated([DISK], this.migration, this.files));
  }

  /** The image as the target of a migration that begins `later` epochs after the departure. Null if it is refused. */
  target(later = 1, disk: Partial<CopiedDisk> = {}): TargetImage | null {
    const { vm, epoch } = this.migration;
    const incoming = {
      disk: { ...DISK, recordedEpoch: epoch, ...disk },
      base: null,
      hasMedium: false,
    };
    const arrival = { ...this, vm, epoch: epoch + later, evidence: new Map([[FILE, EVIDENCE]]) };
    let target: TargetImage | undefined;
    refuses(() => ([target] = chooseTargets([incoming], arrival)));
    return target ?? null;
  }
}

function refuses(work: () => unknown): boolean {
  try {
    work();
    return false;
  } catch (error) {
    if (error instanceof DwcpError) return true;
    throw error;
  }
}

export const IMAGE_RULES: CoreRules = {
  'marks-follow-the-image': (fresh) => {
    const fixture = fresh();
    const image = new Image(fixture);
    const { migration, files } = image;
    const expectStale = (isStale: boolean, when: string): void =>
      fixture.expect(
        image.isStale === isStale,
        `${when}, the image counts as ${isStale ? 'current' : 'stale'}`,
      );
    image.depart();
    expectStale(true, 'after the departure');
    image.settle();
    expectStale(false, 'after an aborted departure');
    image.depart();
    const target = image.target();
    if (target === null) return fixture.expect(false, 'the VM cannot return to its image');
    image.apply(reserveImage(target, migration, files));
    fixture.expect(
      image.target()?.holds === 'unknown',
      'a partly overwritten image counts as unchanged',
    );
    image.apply(undoImageReservation(target, files));
    expectStale(true, 'after a return that never began');
    image.apply(keepImageForRetry(target, migration, files, true));
    expectStale(true, 'after a failed copy');
    fixture.expect(
      !image.records.recordsOfFiles([FILE])[0]?.isAbandoned,
      "an earlier stay's image may be deleted",
    );
    image.settle();
    expectStale(false, 'after the arrival');
    const steps = reserveImage({ ...target, holds: 'zeros' }, migration, files);
    image.apply(
      steps.slice(
        0,
        steps.findIndex(({ type }) => type === 'resizeFile'),
      ),
    );
    expectStale(true, 'when it is emptied');
    image.settle();
    for (const path of image.texts.texts.keys()) image.texts.texts.set(path, '');
    expectStale(true, 'with an unreadable record');
  },
  'only-a-stale-image-is-overwritten': (fresh) => {
    const fixture = fresh();
    const image = new Image(fixture);
    const { found } = image;
    fixture.expect(image.target() === null, "a stranger's file is overwritten");
    image.depart();
    fixture.expect(image.target()?.holds === 'departure', 'an unchanged image is not recognised');
    const doubtful = [image.target(2), image.target(1, { recordedEpoch: null })];
    fixture.expect(
      doubtful.every((each) => each?.holds === 'unknown'),
      'an image of another stay counts as the last',
    );
    fixture.expect(
      image.target(1, { name: 'vdb' }) === null,
      "another disk's image is overwritten",
    );
    for (const change of [{ isBusy: true }, { writtenMs: WRITTEN_MS + 1 }]) {
      image.found = { ...found, ...change };
      fixture.expect(
        image.target() === null,
        `an image with ${JSON.stringify(change)} is overwritten`,
      );
    }
    image.found = found;
    image.settle();
    fixture.expect(image.target() === null, 'an image with the last writes is overwritten');
  },
  'a-boot-uses-the-current-image': (fresh) => {
    const fixture = fresh();
    const { vm, log: machine } = fixture;
    if (machine.documents.byKey.get(`vm/${vm}`)?.text.includes('"unconfirmed"')) return;
    fixture.accepts(fixture.ran(FILE));
    const facts = { self: OWNER, machine, lastImageEpoch: () => 0 };
    const spec = withDisk(
      { kind: 'qemu', args: ['-m', '1M'], sharedDisks: [], localDisks: [] },
      { path: FILE, format: 'raw' },
      false,
    );
    const definition = definitionOf(vm, { ...spec, disksAreCurrent: true }, facts);
    const fileOn = (self: string): string | undefined => {
      let booted = '';
      refuses(
        () => (booted = JSON.stringify(resolveBootSpec(vm, definition, self, { ...facts, self }))),
      );
      return /file=([^,]+)/.exec(booted)?.[1];
    };
    const expect = (host: string | null, file: string, when: string): void => {
      const isRight = [OWNER, SELF].every(
        (each) => fileOn(each) === (each === host ? file : undefined),
      );
      fixture.expect(
        isRight,
        `${when}, it would boot ${fileOn(OWNER)} on the source and ${fileOn(SELF)} on the destination`,
      );
    };
    expect(OWNER, FILE, 'as defined');
    fixture.accepts(fixture.switchOver({ ...fixture.prepare(), copiesDisks: true }));
    expect(null, FILE, 'after an unreported copy');
    for (const file of [FILE, '/images/overlay.raw']) {
      fixture.accepts(fixture.ran(file));
      expect(SELF, file, `after a report of ${file}`);
    }
  },
};
