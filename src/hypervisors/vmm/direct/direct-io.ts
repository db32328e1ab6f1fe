/**
 * Finds out whether a QEMU's disks may write to its RAM without using its page tables. The kernel
 * does that for `O_DIRECT`, for commands that are passed through to a device, and on file systems
 * such as FUSE that can bypass the page cache by themselves. Any other read is a copy, which a
 * dirty page scan sees.
 */
import { constants } from 'node:fs';
import { linkTargetOf, openFdPathsOf, readTextOrEmpty } from '../../process/find.ts';

/** These bypass the page cache only for `O_DIRECT`. */
const CACHING_FILE_SYSTEM = /^(ext[234]|xfs|btrfs|tmpfs|hugetlbfs|overlay|nfs4?)$/;
const NOT_A_DISK =
  /^\/(memfd:|proc\/|sys\/|dev\/(null|zero|u?random|kvm|net\/tun|tap\d+|vhost-(net|vsock)|ptmx|pts\/\d+)$)/;
const DEVICE = /^\/dev\/(?!shm\/|hugepages)/;

/**
 * Reads only `/proc`, and answers true when in doubt. A request that was in flight before the call
 * has either ended, or its file is still open. `ramPaths` are descriptors of the RAM's own files.
 */
export function mayUseDirectIo(pid: number, ramPaths: readonly string[]): boolean {
  const fdPaths = openFdPathsOf(pid);
  if (fdPaths === null) return true;
  const ramNames = ramPaths.map(linkTargetOf);
  const mounts = readTextOrEmpty(`/proc/${pid}/mountinfo`);
  return fdPaths.some((fdPath) => {
    const name = linkTargetOf(fdPath);
    if (!name.startsWith('/') || NOT_A_DISK.test(name) || ramNames.includes(name)) return false;
    const info = readTextOrEmpty(fdPath.replace('/fd/', '/fdinfo/'));
    const [, flags = '', mountId] = /^flags:\s+(\d+)\nmnt_id:\s+(\d+)/m.exec(info) ?? [];
    const fileSystem = new RegExp(`^${mountId} .* - (\\S+)`, 'm').exec(mounts)?.[1] ?? '';
    const isDirect = (Number.parseInt(flags, 8) & constants.O_DIRECT) !== 0;
    return isDirect || DEVICE.test(name) || !CACHING_FILE_SYSTEM.test(fileSystem);
  });
}
