/**
 * The probe beside an image, `.NAME.dwcp`, holds the newest random tokens that hosts wrote there.
 * Its first line is its own inode, so that a copy of the directory has no valid probe.
 */

import { randomBytes } from 'node:crypto';
import { constants } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type { ProbeTokenPurpose, VolumeIdentity } from '../../../ports/volumes.ts';
import { mountIdOf } from '../../storage/image-files.ts';
import { isHang, nullUnlessHung, type OpenFile, storage, withFile } from '../../storage/storage.ts';
import { KeyedSerialQueue } from './keyed-serial-queue.ts';

/** Per purpose. Older tokens serve concurrent dry runs, and a log that lacks the newest. */
const TOKENS_PER_PURPOSE_MAX = 32;
const PROBE_FILE_BYTES_MAX = 4096;
const NO_INODE = '-';
const READ_FLAGS = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
const CREATE_FLAGS = constants.O_WRONLY | constants.O_CREAT | constants.O_EXCL;
/** The `statfs(2)` magic numbers of file systems that may number their inodes for each mount. */
const UNSTABLE_INODE_FS_TYPES = {
  cifs: 0xff534d42,
  smb2: 0xfe534d42,
  fuse: 0x65735546,
  plan9: 0x1021997,
  fat: 0x4d44,
  exfat: 0x2011bab0,
};

const probeWriteQueues = new KeyedSerialQueue();

export async function stableInodeOf(file: string): Promise<VolumeIdentity['inode']> {
  if (!(await hasStableInodes(file))) return null;
  const { ino, birthtimeNs } = await storage.identify(file);
  return { number: String(ino), bornNs: birthtimeNs > 0n ? String(birthtimeNs) : null };
}

/** `image` is a regular file, named without links. See `FoundVolume.probes`. */
export async function readProbeTokens(image: string): Promise<readonly string[] | null> {
  // A file that is mounted by itself has nothing to do with its neighbours. Opening the directory
  // also makes an NFS client forget that the probe was absent.
  const [directory, imageMount] = [await mountIdOf(dirname(image)), await mountIdOf(image)];
  if (directory !== null && imageMount !== null && directory !== imageMount) return null;
  return withFile(probePathOf(image), READ_FLAGS, async (probe) => {
    const [recordedInode, ...tokens] = await readProbeLines(probe);
    const actualInode = await probeFileInodeText(probe, image);
    return recordedInode === actualInode || [recordedInode, actualInode].includes(NO_INODE)
      ? tokens
      : [];
  }).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'EIO' || isHang(error)) throw error;
    return error.code === 'ENOENT' ? [] : null;
  });
}

/** Whether a valid probe beside `image` holds `token`. Rejects if it cannot be read. */
export function hasProbeToken(image: string, token: string): Promise<boolean> {
  return withFile(probePathOf(image), READ_FLAGS, async (probe) => {
    const [recordedInode, ...tokens] = await readProbeLines(probe);
    if (!tokens.includes(token)) return false;
    return recordedInode === NO_INODE || recordedInode === String((await storage.fstat(probe)).ino);
  });
}

async function readProbeLines(probe: OpenFile): Promise<readonly string[]> {
  return (await storage.read(probe, 0, PROBE_FILE_BYTES_MAX)).toString('latin1').split('\n');
}

export function writeProbeToken(image: string, purpose: ProbeTokenPurpose): Promise<string | null> {
  return probeWriteQueues.run(image, () => addProbeToken(image, purpose));
}

async function addProbeToken(image: string, purpose: ProbeTokenPurpose): Promise<string | null> {
  const existingTokens = await readProbeTokens(image);
  if (existingTokens === null) return null;
  const token = `${purpose}-${randomBytes(16).toString('hex')}`;
  const evictedTokens = existingTokens
    .filter((each) => each.startsWith(purpose))
    .slice(TOKENS_PER_PURPOSE_MAX - 1);
  const tokens = [token, ...existingTokens.filter((each) => !evictedTokens.includes(each))];
  const temporaryPath = join(dirname(image), `.dwcp-${token}`);
  try {
    await withFile(temporaryPath, CREATE_FLAGS, async (probe) => {
      await storage.write(probe, [await probeFileInodeText(probe, image), ...tokens].join('\n'));
      // Another host's agent may be another user. Some file systems have no modes to change.
      await storage.fchmod(probe, 0o644).catch(nullUnlessHung);
      await storage.fsync(probe);
    });
    await storage.rename(temporaryPath, probePathOf(image));
  } finally {
    await storage.remove(temporaryPath);
  }
  await storage.syncPath(dirname(image));
  return token;
}

function probePathOf(image: string): string {
  return join(dirname(image), `.${basename(image)}.dwcp`);
}

async function probeFileInodeText(probe: OpenFile, image: string): Promise<string> {
  const { ino } = await storage.fstat(probe);
  return (await hasStableInodes(image)) ? String(ino) : NO_INODE;
}

async function hasStableInodes(file: string): Promise<boolean> {
  return !Object.values(UNSTABLE_INODE_FS_TYPES).includes((await storage.statfs(file)).type);
}
