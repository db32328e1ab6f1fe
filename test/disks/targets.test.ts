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
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { parseLaunch } from '../../src/actors/migration/wire-launch.ts';
import { refuseStaleImagesInArgs } from '../../src/hypervisors/qemu/disks/images/stale.ts';
import { withLocalImagePaths } from '../../src/hypervisors/qemu/disks/placed-images.ts';
import { withoutDropCacheSetting } from '../../src/hypervisors/qemu/launch/page-cache.ts';
import { readCommandLine, writeCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import { unwrapSizeLimitedPath } from '../../src/hypervisors/vmm/definition.ts';
import { outgoingDisksOf, pickDiskDescription } from '../../src/hypervisors/vmm/disk-parameters.ts';
import type { Decision } from '../../src/hypervisors/vmm/disks/decide.ts';
import { REAL_IMAGE_FILE_OPERATIONS as files } from '../../src/hypervisors/vmm/disks/images/files.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import { awaitDecision } from '../../src/hypervisors/vmm/disks/real-images.ts';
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
import { applyChanges, copiedDisk, MIB, unused } from './images.ts';

const OLD = Buffer.alloc(3 * MIB, 5);
let directory: string;
let store: ImageStore;
const MIGRATION = { vm: 'vm1', migrationId: 'm', epoch: 3 };
const apply = async (decision: Decision<readonly ReservationChange[]>): Promise<void> =>
  applyChanges(store, decision);

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-images-'));
  store = { files, records: new ImageRecords(directory) };
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

async function choose(...disks: readonly Partial<CopiedDisk>[]): Promise<TargetImage> {
  const coming = disks.map((disk) => ({ disk: copiedDisk(disk), base: null, hasMedium: false }));
  return awaitDecision(store, (view) => {
    const evidence = unused(coming.map((each) => targetFile(each, { ...view, ...MIGRATION })));
    return chooseTargets(coming, { ...view, ...MIGRATION, evidence })[0] as TargetImage;
  });
}

function image(name = 'own.raw', content: Buffer = OLD): string {
  writeFileSync(join(directory, name), content);
  return join(directory, name);
}

/** Records that the VM ran here with this image and then migrated away. */
async function left(file: string, epoch = 2, vm = 'vm1'): Promise<string> {
  await apply(({ files }) =>
    markImagesOutdated([copiedDisk({ file })], { vm, migrationId: 'm', epoch }, files),
  );
  return file;
}

const start = (file: string) => () =>
  refuseStaleImagesInArgs(directory, 'vm1', ['-drive', `file=${file}`]);

describe('the target image of a disk copy', () => {
  it('reuses a copy of a read-only medium only if it is named explicitly and has not been modified', async () => {
    const disc = { likeness: '', target: join(directory, 'a.iso') };
    const target = await choose(disc);
    await apply(({ files }) => reserveImage(target, MIGRATION, files));
    await apply((view) => markImagesCurrent('vm1', [disc.target], view));
    assert.notEqual((await choose({ likeness: '' })).file, disc.target);
    assert.equal((await choose(disc)).holds, 'unknown');
    utimesSync(disc.target, 1, 1);
    await assert.rejects(() => choose(disc), /it was modified after the VM left/);
  });

  it('is created sparse, and is deleted again if no block was received', async () => {
    const target = await choose({});
    await apply(({ files }) => reserveImage(target, MIGRATION, files));
    const { size, blocks } = statSync(target.file);
    assert.deepEqual([size, blocks, target.holds], [3 * MIB, 0, 'zeros']);
    await assert.rejects(start(target.file), /was only partly copied/);
    await apply(({ files }) => undoImageReservation(target, files));
    assert.ok(!existsSync(target.file));
    assert.deepEqual(store.records.of('vm1'), []);
  });

  it("receives only the dirty bitmap's blocks if the VM is returning directly to the host that it last left", async () => {
    const file = await left(image());
    assert.deepEqual(
      [(await choose({})).file, (await choose({ recordedEpoch: 2 })).holds],
      [file, 'departure'],
    );
    assert.equal((await choose({ recordedEpoch: null })).holds, 'unknown');
    await left(file, 1);
    assert.equal((await choose({ recordedEpoch: 2 })).holds, 'unknown');
    assert.equal((await choose({ recordedEpoch: 1 })).holds, 'unknown');
  });

  it('is compared in full if it is an overlay, because its backing file may have changed', async () => {
    await left(image());
    const target = await choose({ recordedEpoch: 2 });
    const holds = (...backingFiles: string[]) =>
      diskOfferOf(target, { backingFiles, secret: '' }, false).holds;
    assert.deepEqual([holds(), holds('/base')], ['departure', 'unknown']);
  });

  it('is compared in full after a migration that may have written to it, and only then', async () => {
    await left(image());
    const target = await choose({ recordedEpoch: 2 });
    await apply(({ files }) => reserveImage(target, MIGRATION, files));
    assert.equal((await choose({ recordedEpoch: 2 })).holds, 'unknown', 'its agent died');
    await apply(({ files }) => keepImageForRetry(target, MIGRATION, files));
    assert.equal((await choose({ recordedEpoch: 2 })).holds, 'unknown', 'its move failed');
    await apply(({ files }) => undoImageReservation(target, files));
    assert.equal((await choose({ recordedEpoch: 2 })).holds, 'departure');
    assert.ok(readFileSync(target.file).equals(OLD));
  });

  it('is recreated if the disk grew, and created next to the old image if the format changed', async () => {
    const file = await left(image());
    assert.equal((await choose({ sizeBytes: 4 * MIB, recordedEpoch: 2 })).holds, 'zeros');
    const target = await choose({ format: 'qcow2' });
    await apply(({ files }) => reserveImage(target, MIGRATION, files));
    assert.ok(readFileSync(file).equals(OLD));
    await assert.rejects(start(file), /migrated away/);
  });

  it('may be an unrelated existing file only if the operator allows overwriting', async () => {
    const target = image();
    await assert.rejects(() => choose({ target }), {
      message: /not an earlier copy of this disk/,
      hint: 'Name another target: --disk vda=PATH.',
    });
    assert.equal((await choose({ target, mayOverwrite: true })).holds, 'unknown');
  });

  it('may not be an image that was modified after the VM left, or that the VM never left', async () => {
    const file = await left(image());
    utimesSync(file, 1, 1);
    await assert.rejects(() => choose({}), /it was modified after the VM left/);
    await apply((view) => markImagesCurrent('vm1', [file], view));
    await assert.rejects(() => choose({}), /the only copy of some writes/);
  });

  const unfit: readonly (readonly [string, () => string | Promise<string>])[] = [
    ['too small', () => image('small', Buffer.alloc(MIB))],
    ['too large', () => image('large', Buffer.alloc(4 * MIB))],
    ['its format is qcow2', () => image('other', Buffer.from('514649fb', 'hex'))],
    ['disk "vda" of "vm2"', () => left(image(), 2, 'vm2')],
    ['no such directory', () => join(directory, 'none/a.raw')],
    ['neither a file nor a block device', () => directory],
  ];
  for (const [why, make] of unfit) {
    it(`is refused even if overwriting is allowed: ${why}`, async () => {
      const refusal = { code: 'ERR_DWCP_LOCAL_DISK', message: new RegExp(why) };
      await assert.rejects(
        async () => choose({ target: await make(), mayOverwrite: true }),
        refusal,
      );
    });
  }

  it('cannot be used for two disks, even through a symbolic link', async () => {
    symlinkSync(directory, join(directory, 'link'));
    const disks = [
      { target: join(directory, 'new') },
      { name: 'vdb', target: join(directory, 'link/new') },
    ];
    await assert.rejects(() => choose(...disks), /another image of this VM/);
  });

  it("requires enough free space for all of the VM's disks together", async () => {
    const { bavail, bsize } = statfsSync(directory);
    const disks = [...'abcdefgh'].map((name) => ({ name, usedBytes: (bavail * bsize) / 3 }));
    await assert.rejects(() => choose(...disks), { code: 'ERR_DWCP_NO_ROOM' });
  });

  it('may not use free space that is reserved for another migration', async () => {
    const { bavail, bsize } = statfsSync(directory);
    const large = { usedBytes: bavail * bsize * 0.7 };
    const reserved = [await choose({ ...large, name: 'other' })];
    const coming = [{ disk: copiedDisk(large), base: null, hasMedium: false }];
    await assert.rejects(
      awaitDecision(store, (view) =>
        chooseTargets(coming, {
          ...view,
          ...MIGRATION,
          otherMigrationTargets: reserved,
          evidence: unused([]),
        }),
      ),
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
    const found = async () => {
      const samples = await sample();
      return awaitDecision(
        store,
        ({ records }) => matchLocalFiles(copiedDisk({ bases: [base] }), samples, records).base,
      );
    };
    assert.equal(await found(), base);
    image('own.raw', Buffer.alloc(3 * MIB, 6));
    assert.equal(await found(), null);
    await left(image());
    assert.equal(await found(), null);
  });
});

describe('a stale image', () => {
  it('is refused by absolute path, relative path and symbolic link, while other files are accepted', async () => {
    const file = await left(image());
    symlinkSync(file, join(directory, 'link'));
    for (const name of [file, join(directory, 'link'), relative('.', file)]) {
      await assert.rejects(start(name), /migrated away and took its disk .*\(epoch 2\)/);
    }
    await assert.doesNotReject(start(image('own.raw.copy')));
  });

  it('stays stale when its VM migrates back into a different image', async () => {
    const file = await left(image());
    const target = await choose({ target: join(directory, 'new.raw') });
    await apply(({ files }) => reserveImage(target, MIGRATION, files));
    await apply((view) => markImagesCurrent('vm1', [target.file], view));
    await assert.doesNotReject(start(target.file));
    await assert.rejects(start(file), /migrated away/);
  });
});

describe('the arguments of a destination QEMU', () => {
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
        withLocalImagePaths({ ...BARE_LAUNCH, args: before.split(' ') }, [placed]).args,
        after.split(' '),
      );
    });
  }

  it('set drop-cache=off for a copied disk, and the next migration does not inherit that option', () => {
    for (const [before] of cases) {
      const args = withLocalImagePaths({ ...BARE_LAUNCH, args: before.split(' ') }, [placed]).args;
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
    const { args } = withLocalImagePaths({ ...BARE_LAUNCH, args: before.split(' ') }, [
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
      () =>
        parseLaunch('qemu', { ...BARE_LAUNCH, disks: parameters }, [
          pickDiskDescription(copiedDisk()),
        ]),
      {
        code: 'ERR_DWCP_PROTOCOL',
      },
    );
    for (const each of [parameters, { copied: [], shared: [{ file: '/a', inode: '1' }] }]) {
      assert.throws(
        () => outgoingDisksOf({ launch: { ...BARE_LAUNCH, disks: each }, endpoint: {} }),
        { code: 'ERR_DWCP_PROTOCOL' },
      );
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
