/** The largest disks are copied and verified at the cost of their data, from a real QEMU. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  closeSync,
  mkdtempSync,
  openSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, it } from 'node:test';
import { launchQemu, openQmp, type RunningQemu } from '../../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../../src/hypervisors/vmm/qmp.ts';
import { DiskImage } from '../../../src/native.ts';
import type { DigestRun, Digests } from '../../../src/ports/memory.ts';
import type { SourceImage } from '../../../src/ports/vmm/disk-host.ts';
import {
  type CopiedDisk,
  DISK_BYTES_MAX,
  type TargetImageContent,
} from '../../../src/ports/vmm/disk-parameters.ts';
import { forEachDifference, totalPageCount } from '../../../src/protocols/migration/digest-runs.ts';
import { blockCountOf } from '../../../src/protocols/vmm/disks/copied-disks.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { kill } from '../../hypervisors/kill.ts';
import { DIGEST_KEY, type Pair, pairUp } from '../../transports/bulk-pair.ts';
import { until } from '../../util/until.ts';
import { CopySource } from '../copying.ts';
import { asGuest, copiedDisk, MIB, makeQcow2, testQemu } from '../images.ts';

const PAGE = 4096;
const TIB = 2 ** 40;
/** The largest file on ext4. */
const RAW_BYTES = DISK_BYTES_MAX - PAGE;
/** Where the raw disk, and the base of the qcow2 disk, have 16 pages each. */
const DATA = [0, 3 * TIB + 5 * PAGE, 9 * TIB];
const directory = mkdtempSync(join(tmpdir(), 'dwcp-holes-'));
const base = join(directory, 'base');
const DISKS = [
  { format: 'raw', sizeBytes: RAW_BYTES },
  { format: 'qcow2', sizeBytes: DISK_BYTES_MAX },
].map((disk) => {
  const { format } = disk;
  return copiedDisk({ ...disk, name: format, nodeName: format, file: join(directory, format) });
});
let running: RunningQemu;
let qmp: Qmp;
let vm: CopySource;
let pair: Pair;

function makeRaw(file: string, offsets: readonly number[], bytes = 16 * PAGE): string {
  writeFileSync(file, '');
  truncateSync(file, RAW_BYTES);
  const fd = openSync(file, 'r+');
  for (const offset of offsets) writeSync(fd, randomBytes(bytes), 0, bytes, offset);
  closeSync(fd);
  return file;
}

before(async () => {
  makeRaw(join(directory, 'raw'), DATA);
  await makeQcow2(join(directory, 'qcow2'), DISK_BYTES_MAX, makeRaw(base, DATA));
  const args = ['-M', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none', '-S'];
  for (const { format, file } of DISKS) {
    const node = `${format},node-name=${format},discard=unmap,file.driver=file,file.filename=${file}`;
    args.push('-blockdev', node, '-device', `virtio-blk-pci,drive=${format},id=of-${format}`);
  }
  running = await launchQemu(testQemu(), args, directory);
  qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
  vm = new CopySource(qmp, directory);
  pair = await pairUp({ streams: 2 });
  pair.source.setCodecPolicy({ kind: 'fixed', codec: 'lz4', level: 1 });
});

after(async () => {
  pair.close();
  qmp.close();
  await kill(running.process);
  rmSync(directory, { recursive: true, force: true });
});

/** Fails unless the image takes no more reads and digests than its data explains. */
async function digestsOf(image: Pick<SourceImage, 'digests'>, disk: CopiedDisk): Promise<Digests> {
  const all: DigestRun[] = [];
  // A run counts its pages in 32 bits, so the very largest disk takes two reads.
  for (let reads = 0; totalPageCount(all) < blockCountOf(disk); reads += 1) {
    assert.ok(reads < 2, 'holes take no reads of their own');
    const first = totalPageCount(all);
    all.push(
      ...(await toPromise<Digests>((done) =>
        image.digests(first, blockCountOf(disk) - first, done),
      )),
    );
  }
  assert.ok(all.reduce((sum, { bytes }) => sum + bytes.length, 0) < PAGE, 'a hole is one digest');
  return all;
}

async function read(disk: CopiedDisk, file: string): Promise<Digests> {
  const image = vm.host.openSourceImage({ ...disk, file }, DIGEST_KEY);
  return digestsOf(image, disk).finally(() => toPromise((done) => image.close(done)));
}

/** Returns the number of pages sent, and the offsets at which verification finds a difference. */
async function copy(
  disk: CopiedDisk,
  file: string,
  holds: TargetImageContent,
  writes: readonly string[] = [],
) {
  const copying = await vm.open(pair, { disk, file, holds });
  try {
    await Promise.all([copying.survey(), copying.run('firstPass')]);
    for (const command of [...writes, 'flush']) await asGuest(qmp, `of-${disk.name}`, command);
    await copying.run('pass');
  } finally {
    await copying.close();
  }
  const receivedDigests = await digestsOf(copying.writer, disk);
  const unequal = (other: Digests): number[] => {
    const offsets: number[] = [];
    forEachDifference(receivedDigests, other, (page) => offsets.push(page * PAGE));
    return offsets;
  };
  assert.deepEqual(unequal(await read(disk, file)), [], 'the image has what its writer reports');
  return { sent: copying.sender.reader.sentPages, different: unequal(await read(disk, disk.file)) };
}

for (const disk of DISKS) {
  const { format, sizeBytes } = disk;
  /** An image with one page of old data at each offset. A qcow2 image has it in its backing file. */
  const used = async (name: string, offsets: readonly number[]): Promise<string> => {
    const file = makeRaw(join(directory, `${name}-${format}`), offsets, PAGE);
    return format === 'raw' ? file : makeQcow2(`${file}.qcow2`, sizeBytes, file);
  };

  describe(`a ${format} disk of 16 TiB`, () => {
    it('is copied sparsely, including a write to its last page', async () => {
      const file = makeRaw(join(directory, `new-${format}`), []);
      if (format === 'qcow2') truncateSync(file, 0);
      const last = `write -P 7 ${sizeBytes - PAGE} 4k`;
      const { sent, different } = await copy(disk, file, 'zeros', [last, 'write -z -u 9T 64k']);
      // The two writes each dirty 64 pages.
      assert.ok(sent <= 48 + 128);
      assert.deepEqual(different, []);
      assert.ok(statSync(file).blocks * 512 < 2 * MIB);
    });

    it('overwrites old data in a reused target image where the source has holes', async () => {
      // At 9 TiB the qcow2 disk has a hole over the data of its base.
      const file = await used('reused', [16 * PAGE, TIB, 9 * TIB, RAW_BYTES - 2 * PAGE]);
      assert.deepEqual(await copy(disk, file, 'unknown'), { sent: 33 + 4, different: [] });
    });

    it('fails verification where one image has data and the other has a hole', async () => {
      // The bitmap misses these writes, so the first copy is not brought up to date.
      for (const command of ['write -z -u 0 64k', 'write -P 1 12T 4k', 'flush'])
        await asGuest(qmp, `of-${format}`, command);
      await vm.addHomeBitmap(disk, 2);
      const cleared = Array.from({ length: 16 }, (_, page) => page * PAGE);
      assert.deepEqual(await copy(disk, join(directory, `new-${format}`), 'departure'), {
        sent: 0,
        different: [...cleared, 12 * TIB],
      });
    });
  });
}

it('hashing a sparse disk reads 32 MiB of data per batch, however large the holes in between are', async () => {
  const offsets = Array.from({ length: 33 }, (_, at) => at * 2 ** 38);
  const file = makeRaw(join(directory, 'spread'), offsets, MIB);
  const disk = copiedDisk({ file, sizeBytes: RAW_BYTES });
  const image = vm.host.openSourceImage(disk, DIGEST_KEY);
  const first = await toPromise<Digests>((done) => image.digests(0, blockCountOf(disk), done));
  await toPromise((done) => image.close(done));
  assert.equal(totalPageCount(first) * PAGE, 31 * 2 ** 38 + MIB);
});

it("disk I/O completes while all threads of Node's thread pool are blocked", async () => {
  const fifo = join(directory, 'fifo');
  execFileSync('mkfifo', [fifo]);
  const poolSize = Number(process.env['UV_THREADPOOL_SIZE'] ?? 4);
  const blocked = Array.from({ length: poolSize }, () => open(fifo, 'r'));
  const fd = openSync(base, 'r');
  const image = new DiskImage(RAW_BYTES, undefined, fd);
  let isDone = false;
  void Promise.all([image.scan(0, 16), image.digests(0, 16), image.flush()]).then(() => {
    isDone = true;
  });
  try {
    await until(() => isDone, 'the disk work ends');
  } finally {
    const writer = openSync(fifo, 'r+');
    for (const file of await Promise.all(blocked)) await file.close();
    for (const each of [writer, fd]) closeSync(each);
  }
});
