/**
 * The shared files that hold a QEMU VM's RAM: usually one, more with NUMA nodes or memory modules.
 */

import { closeSync, constants, openSync, statfsSync } from 'node:fs';
import { release } from 'node:os';
import { resolve } from 'node:path';
import { joinRegions, type NativeRegion, trackExternalProcess } from '../../../native.ts';
import type { DirtyTracker } from '../../../ports/memory.ts';
import type { DestinationRam } from '../../../ports/vmm/ram.ts';
import { nativePageOperations } from '../../pages/operations.ts';
import { descriptorLinks, linkTargetOf, workingDirectoryOf } from '../../process/find.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';
import { qomChildrenOf } from '../inventory.ts';
import { formatDeviceNumber, type MappedFile, sharedFileOnServer, sharedFiles } from '../memory.ts';
import type { QmpClient } from '../qmp.ts';
import { HUGETLBFS_MAGIC } from '../ram-arguments.ts';
import { mayUseDirectIo } from './direct-io.ts';
import { withoutLateStealTime } from './steal-time.ts';

export interface RamFile extends MappedFile {
  /** The id of QEMU's backend object. The destination uses the same id. */
  readonly id: string;
}

/** What is needed to open and map a RAM file. */
export type RamPath = Pick<RamFile, 'id' | 'path' | 'sizeBytes'>;

export type RamFilesOrReason =
  /** The files are sorted by id, so that source and destination agree on the order. */
  { readonly files: readonly RamFile[] } | { readonly reason: string };

const FILE_BACKEND = 'memory-backend-file';
export const MEMFD_BACKEND = 'memory-backend-memfd';
/** From this release on, `x-ignore-shared` covers only `memory-backend-file`. */
const QEMU_VERSION_STREAMING_MEMFD = { major: 8, minor: 1 };

/** An entry of `query-memdev`. QEMU before 6.1 omits `share`. */
interface MemdevInfo {
  readonly id?: string;
  readonly size: number;
  readonly share?: boolean;
}

/**
 * Finds the shared files that hold the VM's RAM, or says why there are none. Only RAM that QEMU can
 * leave out of its migration stream qualifies.
 */
export async function findRam(qmp: QmpClient, pid: number): Promise<RamFilesOrReason> {
  const [backends, objects, addresses] = await Promise.all([
    qmp.ask<readonly MemdevInfo[]>('query-memdev'),
    qomChildrenOf(qmp, '/objects'),
    readRamBlockAddresses(qmp),
  ]);
  const files: RamFile[] = [];
  let mappedFiles: readonly MappedFile[] | undefined;
  for (const { id = '', size: sizeBytes, share } of backends) {
    const path = `/objects/${id}`;
    // A backend that QEMU cannot describe counts as not shared.
    const get = <T>(property: string): Promise<T | null> =>
      qmp.ask<T>('qom-get', { path, property }).catch(() => null);
    const notSharedResult = { reason: `its RAM "${id}" is not in a shared file` };
    if (!(share ?? (await get<boolean>('share')))) return notSharedResult;
    const type = objects.find((each) => each.path === path)?.type;
    if (type === MEMFD_BACKEND && (await alwaysStreamsMemfd(qmp)))
      return { reason: memfdUnsupportedReason(id) };
    if (type !== MEMFD_BACKEND && type !== FILE_BACKEND)
      return {
        reason: `its RAM "${id}" is a ${type}, and only a file or a memfd can be shared with dwcp`,
      };
    mappedFiles ??= sharedFiles(pid);
    const address = addresses.get(id);
    // The address is best, because the path may be a directory or name another file by now.
    const file =
      address !== undefined
        ? mappedFiles.find((each) => each.address === address && each.sizeBytes === sizeBytes)
        : type === MEMFD_BACKEND
          ? memfdBySize(sizeBytes, mappedFiles)
          : await fileByPath(await get<string>('mem-path'), sizeBytes, pid, mappedFiles);
    if (file === undefined) return { reason: missingFileReason(id, sizeBytes, pid) };
    files.push({ ...file, id });
  }
  if (files.length === 0) return { reason: 'its RAM is not in a shared file' };
  return { files: files.sort(compareById) };
}

/** Whether this QEMU sends a shared memfd in its migration stream, whatever it is told. */
export async function alwaysStreamsMemfd(qmp: QmpClient): Promise<boolean> {
  const { qemu } = await qmp.ask<{ qemu: typeof QEMU_VERSION_STREAMING_MEMFD }>('query-version');
  return (
    (qemu.major - QEMU_VERSION_STREAMING_MEMFD.major ||
      qemu.minor - QEMU_VERSION_STREAMING_MEMFD.minor) >= 0
  );
}

function memfdUnsupportedReason(id: string): string {
  return `its RAM "${id}" is a memfd, which QEMU always sends itself since 8.1 (a migration replaces it with a shared file)`;
}

function missingFileReason(id: string, sizeBytes: number, pid: number): string {
  const name = sharedFileOnServer(pid, sizeBytes);
  return name === undefined
    ? `dwcp cannot tell which of QEMU's files holds its RAM "${id}"`
    : `its RAM "${id}" is in ${name}, on a network, cluster or FUSE file system that could hang (use a local mem-path, such as /dev/shm)`;
}

/** All of QEMU's memfds have the same name. */
function memfdBySize(
  sizeBytes: number,
  mappedFiles: readonly MappedFile[],
): MappedFile | undefined {
  const matchingFiles = mappedFiles.filter(
    (file) =>
      file.sizeBytes === sizeBytes && linkTargetOf(file.path).startsWith(`/memfd:${MEMFD_BACKEND}`),
  );
  return matchingFiles.length === 1 ? matchingFiles[0] : undefined;
}

export function compareById(one: RamPath, other: RamPath): number {
  return one.id < other.id ? -1 : 1;
}

/** The address in QEMU of each backend's memory, by id. Empty where QEMU is too old to print addresses. */
async function readRamBlockAddresses(qmp: QmpClient): Promise<ReadonlyMap<string, bigint>> {
  const command = { 'command-line': 'info ramblock' };
  const table = await qmp.ask<string>('human-monitor-command', command).catch(() => '');
  // The columns are name, page size, offset, used, total and address.
  const rows = table.matchAll(/^ *(?:\/objects\/)?(\S+) +\d+ \w+(?: +0x\w+){3} +(0x\w+)/gm);
  return new Map([...rows].map(([, id = '', address = '']) => [id, BigInt(address)]));
}

/** Matches a backend to a mapping by the inode of its path or, if it is unlinked, by a unique size. */
async function fileByPath(
  path: string | null,
  sizeBytes: number,
  pid: number,
  mappedFiles: readonly MappedFile[],
): Promise<MappedFile | undefined> {
  if (path === null) return undefined;
  const pathIdentity = await deviceAndInodeOf(path, pid);
  const filesWithSameInode = mappedFiles.filter(
    (file) => `${file.device} ${file.inode}` === pathIdentity,
  );
  const matchingFiles =
    filesWithSameInode.length > 0
      ? filesWithSameInode
      : mappedFiles.filter((file) => file.sizeBytes === sizeBytes);
  const [file] = matchingFiles;
  return matchingFiles.length === 1 && file?.sizeBytes === sizeBytes ? file : undefined;
}

async function deviceAndInodeOf(path: string, pid: number): Promise<string | null> {
  const processPath = path.replace(/^\/proc\/self\//, `/proc/${pid}/`);
  try {
    const { dev, ino } = await storage.stat(resolve(workingDirectoryOf(pid), processPath));
    return `${formatDeviceNumber(Number(dev))} ${ino}`;
  } catch (error) {
    return nullUnlessHung(error);
  }
}

/** Maps all RAM files as one contiguous region. */
function mapRam(files: readonly RamPath[]): NativeRegion {
  const isOnHugetlbfs = files.some(({ path }) => statfsSync(path).type === HUGETLBFS_MAGIC);
  return withOpenFiles(files, (parts) => joinRegions(parts, { tracksPerHugePage: isOnHugetlbfs }));
}

export function destinationRam(files: readonly RamPath[]): DestinationRam {
  return { host: nativePageOperations, region: mapRam(files) };
}

type WithDescriptor<File> = File & { readonly fd: number };

function withOpenFiles<File extends RamPath, T>(
  files: readonly File[],
  use: (parts: readonly WithDescriptor<File>[]) => T,
): T {
  const parts: WithDescriptor<File>[] = [];
  try {
    for (const file of files) {
      parts.push({ ...file, fd: openSync(file.path, constants.O_RDWR) });
    }
    return use(parts);
  } finally {
    for (const { fd } of parts) closeSync(fd);
  }
}

export interface TrackedRam {
  readonly region: NativeRegion;
  readonly tracker: DirtyTracker;
  readonly mayUseDirectIo: () => boolean;
}

export function trackRam(pid: number, files: readonly RamFile[]): TrackedRam {
  const usesKvm = descriptorLinks(pid).includes('/dev/kvm');
  const region = mapRam(files);
  try {
    const tracker = withOpenFiles(files, (ranges) =>
      trackExternalProcess({ pid, ranges, usesKvm }),
    );
    const ramPaths = files.map(({ path }) => path);
    return {
      region,
      tracker: usesKvm ? withoutLateStealTime(tracker, release()) : tracker,
      mayUseDirectIo: () => mayUseDirectIo(pid, ramPaths),
    };
  } catch (error) {
    region.close();
    throw error;
  }
}
