/** The reserve on a real, small file system that somebody else keeps full. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { appendFileSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { allocateFile } from '../../src/native.ts';
import { canRetry, DiskReserve } from '../../src/storage/disk-reserve.ts';
import { NodeDisk } from '../../src/storage/node-disk.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

const MIB = 2 ** 20;
const skip = process.getuid?.() === 0 ? false : 'mounting a small disk needs root';

/** A file system of 32 MiB, which gets a reserve of 4 MiB. */
async function smallDisk(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-reserve-'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=32m,nr_inodes=200', 'tmpfs', directory]);
  const reserve = new DiskReserve(directory, allocateFile);
  const disk = new NodeDisk(directory, { reserve });
  t.after(async () => {
    await toPromise<void>((done) => disk.close(done));
    await reserve.close();
    execFileSync('umount', ['--lazy', directory]);
    rmSync(directory, { recursive: true });
  });
  assert.equal(await reserve.start(), null);
  const ballast = join(directory, 'ballast');
  return {
    directory,
    reserve,
    ballast,
    reserveBytes: () => statSync(join(directory, 'reserve/space')).size,
    fill: () => assert.throws(() => appendFileSync(ballast, Buffer.alloc(32 * MIB)), /ENOSPC/),
    write: (name: string, bytes: number) =>
      Promise.all([
        toPromise<void>((done) => disk.writeAt(name, 0, new Uint8Array(bytes).fill(1), done)),
        toPromise<void>((done) => disk.fdatasync(name, done)),
      ]),
    remove: async (name: string) => {
      await toPromise<void>((done) => disk.remove(name, done));
      await toPromise<void>((done) => disk.syncDir(done));
    },
  };
}

test('a log rotates through five times its reserve, while another writer takes all free space', {
  skip,
}, async (t) => {
  const { fill, write, remove, reserve, reserveBytes } = await smallDisk(t);
  for (let segment = 0; segment < 20; segment += 1) {
    fill();
    await write(`raft/${segment}`, MIB);
    await remove(`raft/${segment - 1}`);
    await until(() => reserveBytes() === 3 * MIB, 'the reserve has taken the free space back');
  }
  await until(() => reserve.shortage === 'full', 'the disk counts as full');
});

test('a write fails once the reserve is used up, and the reserve is refilled when space returns', {
  skip,
}, async (t) => {
  const { fill, write, ballast, reserve, reserveBytes } = await smallDisk(t);
  fill();
  await assert.rejects(write('raft/large', 5 * MIB), { errno: 'ENOSPC' });
  rmSync(ballast);
  reserve.refill();
  await until(() => reserveBytes() === 4 * MIB && reserve.shortage === null, 'all is as before');
});

test('a log gets new files on a file system without free inodes', { skip }, async (t) => {
  const { directory, write } = await smallDisk(t);
  assert.throws(() => {
    for (let index = 0; ; index += 1) writeFileSync(join(directory, `litter-${index}`), '');
  }, /ENOSPC/);
  await write('raft/1', 100);
  assert.equal(statSync(join(directory, 'raft/1')).size, 100);
});

test('a log gets new files in a process without free descriptors', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-reserve-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const program = `
    import { openSync } from 'node:fs';
    import { DiskReserve } from '${new URL('../../src/storage/disk-reserve.js', import.meta.url)}';
    import { NodeDisk } from '${new URL('../../src/storage/node-disk.js', import.meta.url)}';
    const { stdout } = process;
    const reserve = new DiskReserve('.', () => Promise.reject(new Error('no space is needed')));
    await reserve.start();
    try { for (;;) openSync('/dev/null'); } catch {}
    new NodeDisk('.', { reserve }).writeAt('1', 0, Buffer.from('x'), ({ ok }) => stdout.write(String(ok)));`;
  const command = ['--nofile=100', process.execPath, '--input-type=module', '-e', program];
  assert.equal(`${execFileSync('prlimit', command, { cwd: directory })}`, 'true');
});

test('a sync that fails for lack of space is not repeated', () => {
  assert.ok(canRetry({ code: 'ENOSPC', syscall: 'write' }));
  assert.ok(!canRetry({ code: 'ENOSPC', syscall: 'fdatasync' }));
});
