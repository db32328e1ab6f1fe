/**
 * Detection of storage that both hosts see. A wrong guess would run the guest on another file of the same name, so the
 * source only proposes and the destination proves.
 */
import { statfsSync, statSync } from 'node:fs';
import { DwcpError } from '../../../util/errors.ts';
import type { SharedDisk } from './disk-terms.ts';
import { inspectImage } from './images/files.ts';

/** By the magic numbers of statfs(2). FUSE is missing, since a FUSE file system may be anything. */
const NETWORK_FILE_SYSTEMS = {
  nfs: 0x6969,
  ceph: 0xc36400,
  cifs: 0xff534d42,
  smb2: 0xfe534d42,
  gfs2: 0x1161970,
  ocfs2: 0x7461636f,
  lustre: 0xbd00bd0,
};

/** Null unless the file lies on a network file system. */
export function proposeShared(file: string): SharedDisk | null {
  const inode = inodeOf(file);
  if (inode === null) return null;
  return Object.values(NETWORK_FILE_SYSTEMS).includes(statfsSync(file).type)
    ? { file, inode }
    : null;
}

/** A replica may have the same inode, but not the lock that the source's QEMU holds. */
export function proveShared({ file, inode }: SharedDisk): void {
  if (inode === null || (inodeOf(file) === inode && inspectImage(file)?.isBusy === true)) return;
  const what = `${file} is on a network file system, but the destination does not see the file that the VM has open`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Mount the file system there, with locks. Or say what the disk is: --disk NAME=copy or --disk NAME=shared.',
  });
}

function inodeOf(file: string): string | null {
  if (!file.startsWith('/')) return null;
  const stat = statSync(file, { bigint: true, throwIfNoEntry: false });
  return stat?.isFile() ? String(stat.ino) : null;
}
