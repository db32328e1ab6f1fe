/** The files in which a QEMU process shares its guest's RAM, found from outside of the process. */

import { constants, readdirSync, readFileSync, type Stats, statSync } from 'node:fs';
import { join } from 'node:path';
import { readWholeFile } from '../../native.ts';
import { nullOnError } from '../../util/errors.ts';
import { linkTargetOf, readTextOrEmpty } from '../process/find.ts';
import { withFile } from '../storage/storage.ts';

/** The unit of `st_blocks`. */
const STAT_BLOCK_BYTES = 512;
const SERVER_FILE_SYSTEM_PATTERN =
  /^(?:nfs|ceph|cifs|smb|fuse|9p|virtiofs|lustre|gfs2|ocfs2|gpfs|beegfs)/;

/** A file that QEMU maps whole, shared and writable. */
export interface MappedFile {
  /** A path under `/proc/PID/fd`, because the file may be unlinked. */
  readonly path: string;
  /** The start of the mapping in QEMU's address space. */
  readonly address: bigint;
  readonly sizeBytes: number;
  readonly device: string;
  readonly inode: number;
}

/** The bytes allocated in a QEMU's shared RAM files. 0 when the RAM is private or the process is gone. */
export function allocatedSharedRamBytes(pid: number): number {
  return nullOnError(() => allocatedBytes(sharedFiles(pid)) ?? 0) ?? 0;
}

/** The bytes allocated in these files. Null if one of the paths no longer leads to its file. */
export function allocatedBytes(files: readonly MappedFile[]): number | null {
  let bytes = 0;
  for (const file of files) {
    const found = statIfMappedFile(file.path, file);
    if (found === null) return null;
    bytes += found.blocks * STAT_BLOCK_BYTES;
  }
  return bytes;
}

/** The kernel walks all page tables to write this file, which is too slow for the event loop. */
export async function readSmaps(pid: number): Promise<string> {
  const text = await withFile(`/proc/${pid}/smaps`, constants.O_RDONLY, ({ fd }) =>
    readWholeFile(fd),
  );
  return text.toString('latin1');
}

/** The entries of `/proc/PID/smaps` for the mappings of these files. */
export async function smapsEntriesOf(
  pid: number,
  files: readonly FileMapping[],
): Promise<readonly string[]> {
  return (await readSmaps(pid))
    .split(/^(?=[0-9a-f]+-[0-9a-f]+ )/m)
    .filter((entry) => files.some(({ device, inode }) => entry.includes(` ${device} ${inode} `)));
}

type FileMapping = Omit<MappedFile, 'path'>;
type NamedMapping = FileMapping & { readonly name: string };

/**
 * Leaves out files on a server, which could hang whoever opens or maps them. `root` is the directory
 * that contains `/proc`.
 */
export function sharedFiles(pid: number, root: string = '/'): readonly MappedFile[] {
  const directory = join(root, 'proc', String(pid));
  const descriptors = readdirSync(join(directory, 'fd')).map((fd) => {
    const path = join(directory, 'fd', fd);
    return { path, target: linkTargetOf(path) };
  });
  const serverDevices = serverDevicesOf(directory);
  return readSharedMappings(join(directory, 'maps')).flatMap(({ name, ...mapping }) => {
    if (serverDevices.includes(mapping.device)) return [];
    // The name comes first, so that the storage of the VM's other files is not asked.
    const path = descriptors.find(
      (each) => each.target === name && statIfMappedFile(each.path, mapping) !== null,
    )?.path;
    return path === undefined ? [] : [{ ...mapping, path }];
  });
}

/** The name of a file of this size that `sharedFiles` leaves out because it is on a server. */
export function sharedFileOnServer(
  pid: number,
  sizeBytes: number,
  root: string = '/',
): string | undefined {
  const directory = join(root, 'proc', String(pid));
  const serverDevices = serverDevicesOf(directory);
  return readSharedMappings(join(directory, 'maps')).find(
    (mapping) => mapping.sizeBytes === sizeBytes && serverDevices.includes(mapping.device),
  )?.name;
}

/** The devices of the mounts that a server or a program answers for, as `/proc/PID/maps` has them. */
function serverDevicesOf(processDirectory: string): readonly string[] {
  const mountInfo = readTextOrEmpty(join(processDirectory, 'mountinfo'));
  return [...mountInfo.matchAll(/^\d+ \d+ (\d+):(\d+) .* - (\S+)/gm)]
    .filter(([, , , type = '']) => SERVER_FILE_SYSTEM_PATTERN.test(type))
    .map(([, major, minor]) => formatMajorAndMinor(Number(major), Number(minor)));
}

/** The shared writable mappings from offset 0. Adjacent lines are merged, because the kernel may split a mapping. */
function readSharedMappings(path: string): readonly NamedMapping[] {
  const found: NamedMapping[] = [];
  for (const line of readFileSync(path, 'utf8').split('\n')) {
    const parts = /^(\w+)-(\w+) rw.s (\w+) (\S+) (\d+) *(.*)/.exec(line);
    if (parts === null) continue;
    const [, from = '', to = '', offset = '', device = '', inode = '', name = ''] = parts;
    const address = BigInt(`0x${from}`);
    const sizeBytes = Number(BigInt(`0x${to}`) - address);
    const last = found.at(-1);
    const continuesLastMapping =
      last?.inode === Number(inode) &&
      last.device === device &&
      last.address + BigInt(last.sizeBytes) === address &&
      last.sizeBytes === Number.parseInt(offset, 16);
    if (continuesLastMapping)
      found[found.length - 1] = { ...last, sizeBytes: last.sizeBytes + sizeBytes };
    else if (Number.parseInt(offset, 16) === 0) {
      found.push({ address, sizeBytes, device, inode: Number(inode), name });
    }
  }
  return found;
}

/** Null unless `path` leads to the mapped file. */
function statIfMappedFile(path: string, { device, inode }: FileMapping): Stats | null {
  try {
    const found = statSync(path);
    return found.ino === inode && formatDeviceNumber(found.dev) === device ? found : null;
  } catch {
    return null; // Closed meanwhile.
  }
}

/** Formats a Linux `dev_t` as in `/proc/PID/maps`. */
export function formatDeviceNumber(dev: number): string {
  return formatMajorAndMinor((dev >> 8) & 0xfff, (dev & 0xff) | ((dev >> 12) & 0xfff00));
}

function formatMajorAndMinor(major: number, minor: number): string {
  return [major, minor].map((part) => part.toString(16).padStart(2, '0')).join(':');
}
