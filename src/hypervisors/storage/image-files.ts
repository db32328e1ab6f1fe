/** Inspects disk image files and block devices on this host. */

import { constants, readFileSync } from 'node:fs';
import { DEVICE_IDENTITY_PREFIX, type FoundImage } from '../../ports/vmm/disk-images.ts';
import { nullIfAbsentOrDenied } from './failed-reads.ts';
import { type FileStatus, nullUnlessHung, type OpenFile, storage, withFile } from './storage.ts';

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
export async function inspectImage(file: string): Promise<FoundImage | null> {
  // A target that counts as missing is created and emptied, so an error must not pass for that.
  const status = await imageStatusOf(file, nullIfAbsentOrDenied);
  if (status === null) return null;
  const isDevice = status.isBlockDevice();
  const statFields = {
    isDevice,
    usedBytes: status.blocks * STAT_BLOCK_BYTES,
    writtenMs: status.mtimeMs,
  };
  try {
    return await withFile(
      file,
      constants.O_RDONLY | (isDevice ? constants.O_EXCL : 0),
      async (image) => {
        const { sizeBytes, isLocked } = await storage.sizeAndLock(image);
        const qcow2 = await readQcow2Header(image);
        return { ...statFields, isBusy: isLocked, fileBytes: sizeBytes, qcow2 };
      },
    );
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EBUSY') throw error;
    return { ...statFields, isBusy: true, fileBytes: 0, qcow2: null };
  }
}

async function readQcow2Header(image: OpenFile): Promise<FoundImage['qcow2']> {
  const header = Buffer.alloc(QCOW2_HEADER_LAYOUT.headerBytes);
  header.set(await storage.read(image, 0, header.length));
  if (header.readUInt32BE(0) !== QCOW2_HEADER_LAYOUT.magic) return null;
  const sizeBytes = Number(header.readBigUInt64BE(QCOW2_HEADER_LAYOUT.sizeAt));
  return { sizeBytes, snapshots: header.readUInt32BE(QCOW2_HEADER_LAYOUT.snapshotsAt) };
}

/**
 * An identifier that is the same for every path to a file or block device; null for anything else.
 * A file's identifier survives a reboot, and differs from that of a later file that reuses the
 * inode.
 */
export async function fileIdentityOf(
  path: string,
  onError: (error: unknown) => null = nullUnlessHung,
): Promise<string | null> {
  const status = path.startsWith('/') ? await storage.identify(path).catch(onError) : null;
  if (status?.isBlockDevice()) return `${DEVICE_IDENTITY_PREFIX}${status.rdev}`;
  if (!status?.isFile()) return null;
  const distinction = status.birthtimeNs || (await storage.realpath(path).catch(onError));
  return distinction === null ? null : `${status.ino} ${distinction}`;
}

export async function isDevice(path: string): Promise<boolean> {
  return (await fileIdentityOf(path))?.startsWith(DEVICE_IDENTITY_PREFIX) ?? false;
}

/** Null unless the path is that of a file or a block device. */
export async function imageStatusOf(
  path: string,
  onError: (error: unknown) => null = nullUnlessHung,
): Promise<FileStatus | null> {
  const status = path.startsWith('/') ? await storage.stat(path).catch(onError) : null;
  return status?.isFile() || status?.isBlockDevice() ? status : null;
}

export function isNetworkFileSystem({ type }: { readonly type: number }): boolean {
  return Object.values(NETWORK_FILE_SYSTEMS).includes(type);
}

/**
 * A hash of the file's size and of sampled blocks. Files with the same hash are probably copies,
 * and the migration later compares every page. Null if the file cannot be read.
 */
export async function fingerprintOfImage(file: string): Promise<string | null> {
  const handle = (await imageStatusOf(file)) && (await storage.open(file).catch(nullUnlessHung));
  if (handle === null) return null;
  try {
    const { sizeBytes } = await storage.sizeAndLock(handle);
    const sampleStrideBytes = Math.max(
      FINGERPRINT_SAMPLE_BYTES,
      Math.ceil(sizeBytes / FINGERPRINT_SAMPLE_COUNT),
    );
    const offsets = Array.from(
      { length: Math.ceil(sizeBytes / sampleStrideBytes) },
      (_, at) => at * sampleStrideBytes,
    );
    const hash = await storage.hashSamples(
      handle,
      String(sizeBytes),
      offsets,
      FINGERPRINT_SAMPLE_BYTES,
    );
    return hash.toString('hex');
  } finally {
    await storage.close(handle);
  }
}

/** The id of the mount that a file or directory is on. Null if it cannot be opened. */
export function mountIdOf(path: string): Promise<string | null> {
  return withFile(path, constants.O_RDONLY, async ({ fd }) => {
    const info = readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8');
    return /^mnt_id:\s*(\d+)/m.exec(info)?.[1] ?? null;
  }).catch(nullUnlessHung);
}

/** Gives QEMU's user an image that dwcp created. Any other owner or mode is an operator's choice. */
export async function chownImage(
  file: string,
  { uid, gid }: { uid: number; gid: number },
): Promise<void> {
  const stats = await storage.lstat(file);
  if (stats.isFile() && stats.uid === 0 && (stats.mode & GROUP_AND_OTHER_BITS) === 0)
    await storage.lchown(file, uid, gid);
}
