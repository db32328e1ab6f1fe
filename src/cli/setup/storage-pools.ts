/**
 * Finds what libvirt's storage pools add to a host's allow list. Another host can hand any allowed
 * file to a guest, and virt-install makes a pool of every directory that it is given a disc from.
 * So a pool is left out if it holds files of the system or of a user.
 */
import { readPools } from '../../hypervisors/storage/libvirt-pools.ts';
import type { Pool } from '../../protocols/libvirt/disks/pool-volumes.ts';
import { isInsideDirectories } from '../../protocols/vmm/allow-list.ts';
import type { DoctorHost } from '../doctor/host.ts';

export type HostFileReader = Pick<DoctorHost, 'listDirectory' | 'readText' | 'realPath'>;

export interface StoragePool {
  readonly name: string;
  readonly paths: readonly string[];
  /** The servers to which QEMU itself connects. */
  readonly servers: readonly string[];
  /** Why the pool does not belong in an allow list, or null. */
  readonly exclusionReason: string | null;
}

const NETWORK_POOL_TYPES = ['rbd', 'gluster', 'iscsi-direct'];
const pathsUnder = (parent: string, names: string): string[] =>
  names.split(' ').map((name) => `${parent}/${name}`);
const SYSTEM_DIRECTORIES = [
  ...pathsUnder('', 'bin boot efi etc lib lib32 lib64 proc run sbin snap sys tmp usr'),
  ...pathsUnder('/var', 'backups cache log mail spool tmp www'),
  ...pathsUnder('/var/lib', 'apt containers docker dpkg dwcp private rpm systemd'),
  ...pathsUnder('/var/lib/libvirt', 'dnsmasq qemu swtpm'),
];
const HOME_DIRECTORIES = ['/home', '/root', '/var/home'];
const REGULAR_UID_RANGE = { first: 1000, last: 59_999 };

/** `dwcpDirectories` are the directories of dwcp's keys and data. */
export function storagePools(
  host: HostFileReader,
  dwcpDirectories: readonly string[],
): readonly StoragePool[] {
  return readPools(host).map((pool) => ({
    name: pool.name,
    ...allowListEntriesOfPool(pool, host, dwcpDirectories),
  }));
}

function allowListEntriesOfPool(
  pool: Pool,
  host: HostFileReader,
  dwcpDirectories: readonly string[],
): Omit<StoragePool, 'name'> {
  const { type, servers } = pool;
  if (type === null)
    return { paths: [], servers: [], exclusionReason: 'its definition cannot be read' };
  if (NETWORK_POOL_TYPES.includes(type)) return { paths: [], servers, exclusionReason: null };
  const path = pool.path || '/';
  const exclusionReason = isInsideDirectories(path, ['/dev'])
    ? whyDevicesAreExcluded(path, type, host)
    : whyDirectoryIsExcluded(path, host, dwcpDirectories);
  return { paths: [path], servers: [], exclusionReason };
}

function whyDirectoryIsExcluded(
  path: string,
  host: HostFileReader,
  dwcpDirectories: readonly string[],
): string | null {
  const pathAndRealPath = (each: string): string[] => [each, host.realPath(each)];
  const overlaps = (directories: readonly string[]): boolean =>
    directories
      .flatMap(pathAndRealPath)
      .some((other) =>
        pathAndRealPath(path).some(
          (one) => isInsideDirectories(one, [other]) || isInsideDirectories(other, [one]),
        ),
      );
  if (overlaps([...SYSTEM_DIRECTORIES, '/dev'])) return 'it is a system directory';
  if (overlaps(dwcpDirectories)) return "it holds dwcp's own files";
  return overlaps([...HOME_DIRECTORIES, ...userHomes(host)]) ? 'it is a home directory' : null;
}

function userHomes(host: HostFileReader): readonly string[] {
  return (host.readText('/etc/passwd') ?? '').split('\n').flatMap((line) => {
    const [, , uid, , , home = ''] = line.split(':');
    const isRegularUser =
      Number(uid) >= REGULAR_UID_RANGE.first && Number(uid) <= REGULAR_UID_RANGE.last;
    return isRegularUser && /^\/./.test(home) ? home : [];
  });
}

/** Only a volume group and a ZFS pool have a directory of their own. */
function whyDevicesAreExcluded(path: string, type: string, host: HostFileReader): string | null {
  if (!['logical', 'zfs'].includes(type) || ['/dev', '/dev/mapper', '/dev/zvol'].includes(path))
    return "that directory holds the host's own disks too";
  const mountsAndSwaps = `${host.readText('/proc/mounts')}\n${host.readText('/proc/swaps')}`;
  const usedDevices = (mountsAndSwaps.match(/^\/dev\/\S+/gm) ?? []).map((device) =>
    host.realPath(device),
  );
  const volume = host
    .listDirectory(path)
    .find((name) => usedDevices.includes(host.realPath(`${path}/${name}`)));
  return volume === undefined ? null : `the host itself uses its volume "${volume}"`;
}
