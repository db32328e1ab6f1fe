/**
 * Keeps a VM from opening files below a mount point that is not up. The directory underneath may
 * hold outdated images, and whatever is written there disappears once the mount covers it.
 */

import { execFile } from 'node:child_process';
import { dirname, join, resolve } from 'node:path';
import type { GuestDescription, Hypervisor } from '../../ports/hypervisor.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { parseXml } from '../../protocols/libvirt/xml.ts';
import { HOST_FILES, type HostFiles } from '../../system/host-files.ts';
import { configuredMounts, fileSystemTypesByMount } from '../../system/mount-table.ts';
import { type Completion, DwcpError, nullOnError } from '../../util/errors.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { shell } from '../../util/shell.ts';
import { descriptorLinks } from '../process/find.ts';
import { readPools } from '../storage/libvirt-pools.ts';
import { nullUnlessHung, requireStorageAnswers, storage } from '../storage/storage.ts';
import { UsedMounts } from './used-mounts.ts';

const AUTOMOUNT_TIMEOUT_MS = 5_000;
/** The kernel's limit. */
const SYMLINK_DEPTH_MAX = 40;

/** Rejects if a path in `settings`, a VM's definition or launch data, needs a mount that is down or hangs. */
export async function requireMounts(
  vm: string,
  settings: unknown,
  used: UsedMounts,
  host: HostFiles = HOST_FILES,
): Promise<void> {
  const paths = [...new Set(findAbsolutePaths(settings, host))];
  const missingMounts = await findMissingMounts(expectedMounts(used, host), host);
  for (const path of missingMounts.size === 0 ? [] : paths) {
    const mountPoint = await resolvePathUntil(
      path,
      async (pathSoFar) =>
        missingMounts.has(pathSoFar) && !(await triggerAutomount(pathSoFar, host)),
    );
    if (
      missingMounts.has(mountPoint) &&
      !isRealMountType(fileSystemTypesByMount(host).get(mountPoint))
    )
      throw notMountedError(vm, path, mountPoint, missingMounts.get(mountPoint) ?? '');
  }
  await requireStorageAnswers(paths);
}

/** Adds that check for VMs that migrate here, and remembers the mounts of every managed VM. */
export function withMountChecks(hypervisor: Hypervisor, dataDir: string): Hypervisor {
  const used = new UsedMounts(dataDir);
  const disksDirectory = resolve(dataDir, 'disks');
  const check = ({ name, launch, disks = [] }: GuestDescription, done: Completion<void>): void =>
    completeFromPromise(
      () => requireMounts(name, [launch, disks.length > 0 && disksDirectory], used),
      done,
    );
  return {
    kind: hypervisor.kind,
    adopt: (reference, done) => hypervisor.adopt(reference, done),
    kill: (reference, done) => hypervisor.kill(reference, done),
    markManaged: (reference) => {
      hypervisor.markManaged(reference);
      // A full disk must not stop the VM. The next agent or VM tries again.
      used.recordMountsOf(nullOnError(() => descriptorLinks(reference.pid)) ?? []).catch(() => {});
    },
    exitCauseOf: (reference) => hypervisor.exitCauseOf(reference),
    removeOrphans: (keep, done) => hypervisor.removeOrphans(keep, done),
    prepareIncoming: (options, done) =>
      check(options.description, (mountCheck) =>
        mountCheck.ok ? hypervisor.prepareIncoming(options, done) : done(mountCheck),
      ),
    checkIncoming: (description, done, mayPostcopy) =>
      check(description, (mountCheck) =>
        mountCheck.ok ? hypervisor.checkIncoming(description, done, mayPostcopy) : done(mountCheck),
      ),
  };
}

/** Each mount point that should be up, with what to do if it is not. */
type RemediesByMountPoint = ReadonlyMap<string, string>;

function expectedMounts(used: UsedMounts, host: HostFiles): RemediesByMountPoint {
  const remedies = new Map<string, string>();
  for (const mountPoint of used.list()) {
    remedies.set(
      mountPoint,
      `VMs have used that mount before. Mount it on that host or, if the current files are no longer on a mount: ${shell`rm ${used.markerFileOf(mountPoint)}`}`,
    );
  }
  for (const { name, type, path } of readPools(host)) {
    if (type === 'fs' || type === 'netfs')
      remedies.set(path, `Start its pool on that host: ${shell`virsh pool-start ${name}`}`);
  }
  for (const mountPoint of configuredMounts(host)) {
    remedies.set(
      mountPoint,
      `Mount it on that host: ${shell`systemctl start ${mountPoint}`}. If it is obsolete, remove it from /etc/fstab or delete its mount unit.`,
    );
  }
  return remedies;
}

/** The kernel lists a mount point by its real path, which a configuration need not use. */
async function findMissingMounts(
  expected: RemediesByMountPoint,
  host: HostFiles,
): Promise<RemediesByMountPoint> {
  const typesByMountPoint = fileSystemTypesByMount(host);
  const isAutomount = async (currentPath: string): Promise<boolean> =>
    typesByMountPoint.get(currentPath) === 'autofs';
  const missingMounts = new Map<string, string>();
  for (const [mountPoint, remedy] of expected) {
    if (isRealMountType(typesByMountPoint.get(mountPoint))) continue;
    // One that lies below hung storage must not hold up the VMs that use neither.
    const realMountPoint = await resolvePathUntil(mountPoint, isAutomount).catch(() => mountPoint);
    // What is mounted below an automount, as in /net, comes up on its use or not at all.
    if (
      !isRealMountType(typesByMountPoint.get(realMountPoint)) &&
      !resolve(mountPoint).startsWith(`${realMountPoint}/`)
    )
      missingMounts.set(realMountPoint, remedy);
  }
  return missingMounts;
}

function isRealMountType(type: string | undefined): boolean {
  return type !== undefined && type !== 'autofs';
}

/** Triggers an automount. A child process does it, because the access blocks while storage is away. */
async function triggerAutomount(mountPoint: string, host: HostFiles): Promise<boolean> {
  if (fileSystemTypesByMount(host).get(mountPoint) === 'autofs') {
    const limit = { timeout: AUTOMOUNT_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
    await new Promise((ended) => execFile('stat', [`${mountPoint}/.`], limit, ended));
  }
  return isRealMountType(fileSystemTypesByMount(host).get(mountPoint));
}

/** Resolves a path that need not exist, but only as far as the first place where it `shouldStopAt`. */
async function resolvePathUntil(
  path: string,
  shouldStopAt: (currentPath: string) => Promise<boolean>,
): Promise<string> {
  const rest = path.split('/');
  let currentPath = '/';
  for (let links = 0; rest.length > 0 && links < SYMLINK_DEPTH_MAX; ) {
    currentPath = join(currentPath, rest.shift() ?? '');
    if (await shouldStopAt(currentPath)) break;
    const target = await storage.readlink(currentPath).catch(nullUnlessHung);
    if (target === null) continue;
    links += 1;
    rest.unshift(...target.split('/'));
    currentPath = target.startsWith('/') ? '/' : dirname(currentPath);
  }
  return currentPath;
}

/** Every absolute path in QEMU's arguments or a domain's XML, whichever option names it. */
function findAbsolutePaths(value: unknown, host: HostFiles): readonly string[] {
  if (typeof value === 'object' && value !== null) {
    return Object.values(value).flatMap((each) => findAbsolutePaths(each, host));
  }
  if (typeof value !== 'string') return [];
  if (value.startsWith('<domain')) return pathsInXml(parseXml(value), host);
  const pathMatches = value.match(/(?<=^|[="]|\bfile:)\/(?:[^,"]|,,)*/g) ?? [];
  return pathMatches.map((path) => path.replaceAll(',,', ','));
}

function pathsInXml(
  { attributes, text, children }: XmlElement,
  host: HostFiles,
): readonly string[] {
  const { pool } = attributes;
  const poolPath = (pool && readPools(host).find(({ name }) => name === pool)?.path) ?? '';
  return [
    ...[...Object.values(attributes), text.trim(), poolPath].filter((each) => each.startsWith('/')),
    ...children.flatMap((child) => pathsInXml(child, host)),
  ];
}

function notMountedError(vm: string, path: string, mountPoint: string, hint: string): DwcpError {
  const what = `"${vm}" needs ${path}, but ${mountPoint} is not mounted`;
  return new DwcpError('ERR_DWCP_NOT_MOUNTED', what, { hint });
}
