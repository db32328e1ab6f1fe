/** Inspects disk image files and block devices on this host. */

import {
  closeSync,
  constants,
  fsyncSync,
  lchownSync,
  lstatSync,
  openSync,
  readdirSync,
  readSync,
  realpathSync,
  statfsSync,
  statSync,
} from 'node:fs';
import { type FileHandle, open, readFile } from 'node:fs/promises';
import { hashSamples, readSizeAndLockState } from '../native.ts';
import type { FoundImage } from '../ports/vmm/disk-images.ts';
import { nullIfAbsentOrDenied, readOrNull } from './failed-reads.ts';

const QCOW2_HEADER_LAYOUT = { magic: 0x514649fb, sizeAt: 24, snapshotsAt: 60, headerBytes: 64 };
const STAT_BLOCK_BYTES = 512;
const GROUP_AND_OTHER_BITS = 0o077;
const FINGERPRINT_SAMPLE_COUNT = 64;
const FINGERPRINT_SAMPLE_BYTES = 65_536;

/**
 * The `statfs(2)` magic numbers of network file systems. FUSE is not listed, because it may be
 * local or remote.
 */
const NETWORK_FILE_SYSTEMS = {
  nfs: 0x6969,
  ceph: 0xc36400,
  cifs: 0xff534d42,
  smb2: 0xfe534d42,
  gfs2: 0x1161970,
  ocfs2: 0x7461636f,
  lustre: 0xbd00bd0,
};

/**
 * Reads a disk image's size, allocated bytes and qcow2 header. Null if the path is neither a file
 * nor a block device.
 */
export function inspectImage(file: string): FoundImage | null {
  // A target that counts as missing is created and emptied.
  if (fileIdentityOrThrow(file) === null) return null;
  const { blocks, mtimeMs } = statSync(file);
  const statFields = {
    isDevice: isDevice(file),
    usedBytes: blocks * STAT_BLOCK_BYTES,
    writtenMs: mtimeMs,
  };
  let fd: number;
  try {
    fd = openSync(file, constants.O_RDONLY | (statFields.isDevice ? constants.O_EXCL : 0));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EBUSY') throw error;
    return { ...statFields, isBusy: true, fileBytes: 0, qcow2: null };
  }
  try {
    const { sizeBytes, isLocked } = readSizeAndLockState(fd);
    return { ...statFields, isBusy: isLocked, fileBytes: sizeBytes, qcow2: readQcow2Header(fd) };
  } finally {
    closeSync(fd);
  }
}

function readQcow2Header(fd: number): FoundImage['qcow2'] {
  const header = Buffer.alloc(QCOW2_HEADER_LAYOUT.headerBytes);
  readSync(fd, header, 0, header.length, 0);
  if (header.readUInt32BE(0) !== QCOW2_HEADER_LAYOUT.magic) return null;
  const sizeBytes = Number(header.readBigUInt64BE(QCOW2_HEADER_LAYOUT.sizeAt));
  return { sizeBytes, snapshots: header.readUInt32BE(QCOW2_HEADER_LAYOUT.snapshotsAt) };
}

/**
 * An identifier that is the same for every path to a file or block device; null for anything else.
 * A file's identifier survives a reboot, and differs from that of a later file that reuses the
 * inode.
 */
export function fileIdentityOf(path: string): string | null {
  return computeFileIdentity(path, () => null);
}

/** Like {@link identityOf}, but throws if the storage gives no answer. */
export function fileIdentityOrThrow(path: string): string | null {
  return computeFileIdentity(path, nullIfAbsentOrDenied);
}

function computeFileIdentity(path: string, onError: (error: unknown) => null): string | null {
  if (!path.startsWith('/')) return null;
  try {
    const stat = statSync(path, { bigint: true });
    if (stat.isBlockDevice()) return `device ${stat.rdev}`;
    return stat.isFile() ? `${stat.ino} ${stat.birthtimeNs || realpathSync(path)}` : null;
  } catch (error) {
    return onError(error);
  }
}

export function isDevice(path: string): boolean {
  return fileIdentityOf(path)?.startsWith('device') ?? false;
}

export function isOnNetworkStorage(file: string): boolean {
  return Object.values(NETWORK_FILE_SYSTEMS).includes(statfsSync(file).type);
}

/** The `/proc` paths of a process's open files. Null if it is gone, or not ours to inspect. */
export function openFdPathsOf(pid: number): readonly string[] | null {
  const directory = `/proc/${pid}/fd`;
  return readOrNull(() => readdirSync(directory))?.map((fd) => `${directory}/${fd}`) ?? null;
}

/**
 * A hash of the file's size and of sampled blocks. Files with the same hash are probably copies,
 * and the migration later compares every page. Null if the file cannot be read.
 */
export async function fingerprintOfImage(file: string): Promise<string | null> {
  const handle = fileIdentityOf(file) === null ? null : await open(file, 'r').catch(() => null);
  if (handle === null) return null;
  try {
    const { sizeBytes } = readSizeAndLockState(handle.fd);
    const sampleStrideBytes = Math.max(
      FINGERPRINT_SAMPLE_BYTES,
      Math.ceil(sizeBytes / FINGERPRINT_SAMPLE_COUNT),
    );
    const offsets = Array.from(
      { length: Math.ceil(sizeBytes / sampleStrideBytes) },
      (_, at) => at * sampleStrideBytes,
    );
    const hash = await hashSamples(handle.fd, String(sizeBytes), offsets, FINGERPRINT_SAMPLE_BYTES);
    return hash.toString('hex');
  } finally {
    await handle.close();
  }
}

/** The id of the mount that a file or directory is on. Null if it cannot be opened. */
export function mountIdOf(path: string): Promise<string | null> {
  return withFile(path, 'r', async ({ fd }) => {
    const info = await readFile(`/proc/self/fdinfo/${fd}`, 'utf8');
    return /^mnt_id:\s*(\d+)/m.exec(info)?.[1] ?? null;
  }).catch(() => null);
}

export async function withFile<T>(
  path: string,
  flags: string | number,
  work: (file: FileHandle) => Promise<T>,
): Promise<T> {
  const file = await open(path, flags);
  return work(file).finally(() => file.close());
}

/** Gives QEMU's user an image that dwcp created. Any other owner or mode is an operator's choice. */
export function chownImage(file: string, { uid, gid }: { uid: number; gid: number }): void {
  const stats = lstatSync(file);
  if (stats.isFile() && stats.uid === 0 && (stats.mode & GROUP_AND_OTHER_BITS) === 0)
    lchownSync(file, uid, gid);
}

/** Calls fsync on a file or directory, so that its content survives a power loss. */
export function syncPath(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
