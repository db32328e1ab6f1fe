import assert from 'node:assert/strict';
import {
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statfsSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { afterEach, beforeEach, describe, it } from 'node:test';
import { refuseStaleImagesInArgs } from '../../src/hypervisors/qemu/disks/images/stale.ts';
import { withLocalImagePaths } from '../../src/hypervisors/qemu/disks/placed-images.ts';
import { withoutDropCacheSetting } from '../../src/hypervisors/qemu/launch/page-cache.ts';
import { readCommandLine, writeCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import { unwrapSizeLimitedPath } from '../../src/hypervisors/vmm/definition.ts';
import { readDiskOffers, readDiskParameters } from '../../src/hypervisors/vmm/disk-parameters.ts';
import { REAL_IMAGE_FILE_OPERATIONS as files } from '../../src/hypervisors/vmm/disks/images/files.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import type {
  ImageFingerprints,
  ImageStore,
  TargetImage,
} from '../../src/ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../src/ports/vmm/disk-parameters.ts';
import {
  keepImageForRetry,
  markImagesCurrent,
  markImagesOutdated,
  type ReservationChange,
  reserveImage,
  undoImageReservation,
} from '../../src/protocols/vmm/disks/records.ts';
import {
  chooseTargets,
  diskOfferOf,
  matchLocalFiles,
  targetFile,
} from '../../src/protocols/vmm/disks/targets.ts';
import { toPromise } from '../../src/util/promised.ts';
import { parseMigrateFlags } from '../util/migrate-flags.ts';
import { applyAtOnce, copiedDisk, MIB, unused } from './images.ts';

const OLD = Buffer.alloc(3 * MIB, 5);
let directory: string;
let store: ImageStore;
const MIGRATION = { vm: 'vm1', migrationId: 'm', epoch: 3 };
const apply = (changes: readonly ReservationChange[]): void => applyAtOnce(store, changes);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-images-'));
  store = { files, records: new ImageRecords(directory) };
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

function choose(...disks: readonly Partial<CopiedDisk>[]): TargetImage {
  const coming = disks.map((disk) => ({ disk: copiedDisk(disk), base: null, hasMedium: false }));
  const evidence = unused(coming.map((each) => targetFile(each, { ...store, ...MIGRATION })));
  return chooseTargets(coming, { ...store, ...MIGRATION, evidence })[0] as TargetImage;
}

function image(name = 'own.raw', content: Buffer = OLD): string {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
}

/** Records that the VM ran here with this image and then migrated away. */
function left(file: string, epoch = 2, vm = 'vm1'): string {
  apply(markImagesOutdated([copiedDisk({ file })], { vm, migrationId: 'm', epoch }, files));
  return file;
}

const start = (file: string) => () =>
  refuseStaleImagesInArgs(directory, 'vm1', ['-drive', `file=${file}`]);

describe('the target image of a disk copy', () => {
  it('reuses a copy of a read-only medium only if it is named explicitly and has not been modified', () => {
    const disc = { likeness: '', target: join(directory, 'a.iso') };
    apply(reserveImage(choose(disc), MIGRATION, files));
    apply(markImagesCurrent('vm1', [disc.target], store));
    assert.notEqual(choose({ likeness: '' }).file, disc.target);
    assert.equal(choose(disc).holds, 'unknown');
    utimesSync(disc.target, 1, 1);
    assert.throws(() => choose(disc), /it was modified after the VM left/);
  });

  it('is created sparse, and is deleted again if no block was received', () => {
    const target = choose({});
    apply(reserveImage(target, MIGRATION, files));
    const { size, blocks } = statSync(target.file);
    assert.deepEqual([size, blocks, target.holds], [3 * MIB, 0, 'zeros']);
    assert.throws(start(target.file), /was only partly copied/);
    apply(undoImageReservation(target, files));
    assert.ok(!existsSync(target.file));
    assert.deepEqual(store.records.of('vm1'), []);
  });

  it("receives only the dirty bitmap's blocks if the VM is returning directly to the host that it last left", () => {
    const file = left(image());
    assert.deepEqual([choose({}).file, choose({ recordedEpoch: 2 }).holds], [file, 'departure']);
    assert.equal(choose({ recordedEpoch: null }).holds, 'unknown');
    left(file, 1);
    assert.equal(choose({ recordedEpoch: 2 }).holds, 'unknown');
    assert.equal(choose({ recordedEpoch: 1 }).holds, 'unknown');
  });

  it('is compared in full if it is an overlay, because its backing file may have changed', () => {
    left(image());
    const target = choose({ recordedEpoch: 2 });
    const holds = (...backingFiles: string[]) =>
      diskOfferOf(target, { backingFiles, secret: '' }, false).holds;
    assert.deepEqual([holds(), holds('/base')], ['departure', 'unknown']);
  });

  it('is compared in full after a migration that may have written to it, and only then', () => {
    left(image());
    const target = choose({ recordedEpoch: 2 });
    apply(reserveImage(target, MIGRATION, files));
    assert.equal(choose({ recordedEpoch: 2 }).holds, 'unknown', 'its agent died');
    apply(keepImageForRetry(target, MIGRATION, files));
    assert.equal(choose({ recordedEpoch: 2 }).holds, 'unknown', 'its move failed');
    apply(undoImageReservation(target, files));
    assert.equal(choose({ recordedEpoch: 2 }).holds, 'departure');
    assert.ok(readFileSync(target.file).equals(OLD));
  });

  it('is recreated if the disk grew, and created next to the old image if the format changed', () => {
    const file = left(image());
    assert.equal(choose({ sizeBytes: 4 * MIB, recordedEpoch: 2 }).holds, 'zeros');
    apply(reserveImage(choose({ format: 'qcow2' }), MIGRATION, files));
    assert.ok(readFileSync(file).equals(OLD));
    assert.throws(start(file), /migrated away/);
  });

  it('may be an unrelated existing file only if the operator allows overwriting', () => {
    const target = image();
    assert.throws(() => choose({ target }), {
      message: /not an earlier copy of this disk/,
      hint: 'Name another target: --disk vda=PATH.',
    });
    assert.equal(choose({ target, mayOverwrite: true }).holds, 'unknown');
  });

  it('may not be an image that was modified after the VM left, or that the VM never left', () => {
    const file = left(image());
    utimesSync(file, 1, 1);
    assert.throws(() => choose({}), /it was modified after the VM left/);
    apply(markImagesCurrent('vm1', [file], store));
    assert.throws(() => choose({}), /the only copy of some writes/);
  });

  const unfit: readonly (readonly [string, () => string])[] = [
    ['too small', () => image('small', Buffer.alloc(MIB))],
    ['too large', () => image('large', Buffer.alloc(4 * MIB))],
    ['its format is qcow2', () => image('other', Buffer.from('514649fb', 'hex'))],
    ['disk "vda" of "vm2"', () => left(image(), 2, 'vm2')],
    ['no such directory', () => join(directory, 'none/a.raw')],
    ['neither a file nor a block device', () => directory],
  ];
  for (const [why, make] of unfit) {
    it(`is refused even if overwriting is allowed: ${why}`, () => {
      const refusal = { code: 'ERR_DWCP_LOCAL_DISK', message: new RegExp(why) };
      assert.throws(() => choose({ target: make(), mayOverwrite: true }), refusal);
    });
  }

  it('cannot be used for two disks, even through a symbolic link', () => {
    symlinkSync(directory, join(directory, 'link'));
    const disks = [
      { target: join(directory, 'new') },
      { name: 'vdb', target: join(directory, 'link/new') },
    ];
    assert.throws(() => choose(...disks), /another image of this VM/);
  });

  it("requires enough free space for all of the VM's disks together", () => {
    const { bavail, bsize } = statfsSync(directory);
    const disks = [...'abcdefgh'].map((name) => ({ name, usedBytes: (bavail * bsize) / 3 }));
    assert.throws(() => choose(...disks), { code: 'ERR_DWCP_NO_ROOM' });
  });

  it('may not use free space that is reserved for another migration', () => {
    const { bavail, bsize } = statfsSync(directory);
    const large = { usedBytes: bavail * bsize * 0.7 };
    const reserved = [choose({ ...large, name: 'other' })];
    const coming = [{ disk: copiedDisk(large), base: null, hasMedium: false }];
    assert.throws(
      () =>
        chooseTargets(coming, {
          ...store,
          ...MIGRATION,
          otherMigrationTargets: reserved,
          evidence: unused([]),
        }),
      {
        code: 'ERR_DWCP_NO_ROOM',
        message: /other migrations need/,
      },
    );
  });

  it('uses a local backing file only if its content matches and no migration may overwrite it', async () => {
    const file = image();
    const sample = () => toPromise<ImageFingerprints>((done) => files.sample([file], done));
    const base = { file, format: 'raw', likeness: (await sample()).get(file) ?? '' };
    const found = async () =>
      matchLocalFiles(copiedDisk({ bases: [base] }), await sample(), store.records).base;
    assert.equal(await found(), base);
    image('own.raw', Buffer.alloc(3 * MIB, 6));
    assert.equal(await found(), null);
    left(image());
    assert.equal(await found(), null);
  });
});

describe('a stale image', () => {
  it('is refused by absolute path, relative path and symbolic link, while other files are accepted', () => {
    const file = left(image());
    symlinkSync(file, join(directory, 'link'));
    for (const name of [file, join(directory, 'link'), relative('.', file)]) {
      assert.throws(start(name), /migrated away and took its disk .*\(epoch 2\)/);
    }
    assert.doesNotThrow(start(image('own.raw.copy')));
  });

  it('stays stale when its VM migrates back into a different image', () => {
    const file = left(image());
    const target = choose({ target: join(directory, 'new.raw') });
    apply(reserveImage(target, MIGRATION, files));
    apply(markImagesCurrent('vm1', [target.file], store));
    assert.doesNotThrow(start(target.file));
    assert.throws(start(file), /migrated away/);
  });
});

describe('the arguments of a destination QEMU', () => {
  const vm = { machine: 'pc', cpuModel: '', cpuCount: 1, memoryBytes: 1, devices: [], drives: [] };
  const placed = {
    sourceFile: '/a',
    file: '/v,1',
    format: 'raw',
    isDevice: true,
    limitBytes: null,
    backingFiles: [],
  };
  const cases = [
    [
      '-hda /a -hdb /a.old',
      '-drive index=0,media=disk,file=/v,,1,file.drop-cache=off,format=raw -hdb /a.old',
    ],
    [
      '-blockdev {"node-name":"n","read-only":false,"file":{"driver":"file","filename":"/a"}} -device d,drive=n',
      '-blockdev node-name=n,read-only=off,file.filename=/v,,1,file.driver=host_device,file.drop-cache=off -device d,drive=n',
    ],
    [
      '-blockdev node-name=b,filename=/b -blockdev file,node-name=f,filename=/a -blockdev node-name=n,file=f,backing=b -device d,drive=n',
      '-blockdev node-name=f,filename=/v,,1,driver=host_device,drop-cache=off -blockdev node-name=n,file=f -device d,drive=n',
    ],
  ] as const;
  for (const [before, after] of cases) {
    it(`are rewritten to use the destination's image: ${before}`, () => {
      assert.deepEqual(
        withLocalImagePaths({ vm, args: before.split(' ') }, [placed])['args'],
        after.split(' '),
      );
    });
  }

  it('set drop-cache=off for a copied disk, and the next migration does not inherit that option', () => {
    for (const [before] of cases) {
      const args = withLocalImagePaths({ vm, args: before.split(' ') }, [placed])[
        'args'
      ] as string[];
      const next = writeCommandLine(readCommandLine(args).map(withoutDropCacheSetting));
      assert.equal(next.join(' '), args.join(' ').replace(/,(file\.)?drop-cache=off/, ''));
      assert.notDeepEqual(next, args);
    }
  });

  it('set the size limit for a larger block device on the format node only', () => {
    const before =
      '-blockdev file,node-name=f,filename=/a -blockdev raw,node-name=n,file=f -device d,drive=n';
    const after =
      '-blockdev node-name=f,filename=/v,,1,driver=host_device,drop-cache=off -blockdev driver=raw,node-name=n,file=f,size=512 -device d,drive=n';
    const { args } = withLocalImagePaths({ vm, args: before.split(' ') }, [
      { ...placed, limitBytes: 512 },
    ]);
    assert.deepEqual(args, after.split(' '));
  });
});

describe('a disk description', () => {
  it('is reduced from a size-limited json: name to the plain block device path, unless it has an offset', () => {
    const node = { driver: 'raw', size: 512, file: { driver: 'host_device', filename: '/v' } };
    assert.equal(unwrapSizeLimitedPath(`json:${JSON.stringify(node)}`), '/v');
    for (const name of [`json:${JSON.stringify({ ...node, offset: 512 })}`, 'json:{', '/a']) {
      assert.equal(unwrapSizeLimitedPath(name), name);
    }
  });

  it('is refused if the source sends an inconsistent one, or if the destination does not answer it', () => {
    const parameters = { copied: [copiedDisk({ name: '../x' })], shared: [] };
    assert.throws(
      () => readDiskParameters({ launch: { disks: parameters }, disks: [copiedDisk()] }),
      {
        code: 'ERR_DWCP_PROTOCOL',
      },
    );
    for (const each of [parameters, { copied: [], shared: [{ file: '/a', inode: '1' }] }]) {
      assert.throws(() => readDiskOffers({}, each), { code: 'ERR_DWCP_PROTOCOL' });
    }
  });

  it('is parsed from --disk options, and malformed or duplicate options are refused', () => {
    const parseDiskOptions = (...disk: string[]) =>
      parseMigrateFlags('--overwrite', ...disk.flatMap((choice) => ['--disk', choice]));
    assert.deepEqual(parseDiskOptions('a=shared', 'b=/x=y').diskChoices, {
      a: 'shared',
      b: '/x=y',
    });
    for (const args of [['a'], ['a=relative'], ['a=/x', 'a=/y'], ['a=copy']]) {
      assert.throws(() => parseDiskOptions(...args), { code: 'ERR_DWCP_USAGE' });
    }
  });
});
