/**
 * Keeps a VM from opening files below a mount point that is not up. The directory underneath may
 * hold outdated images, and whatever is written there disappears once the mount covers it.
 */

import { execFile } from 'node:child_process';
import { readlink } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import type { GuestDescription, Hypervisor } from '../ports/hypervisor.ts';
import type { XmlElement } from '../ports/libvirt/xml.ts';
import { parseXml } from '../protocols/libvirt/xml.ts';
import { HOST_FILES, type HostFiles, orNull } from '../system/host-files.ts';
import { configuredMounts, mountedTypes } from '../system/mount-table.ts';
import { type Completion, DwcpError } from '../util/errors.ts';
import { shellQuote } from '../util/input/name.ts';
import { complete } from '../util/promised.ts';
import { readPools } from './libvirt-pools.ts';
import { UsedMounts } from './used-mounts.ts';
import { descriptorLinks } from './vmm/find-process.ts';

const AUTOMOUNT_TIMEOUT_MS = 5_000;
/** The kernel's limit. */
const LINKS_MAX = 40;

/** Rejects if a path in `settings`, a VM's definition or launch data, needs a mount that is down. */
export async function requireMounts(
  vm: string,
  settings: unknown,
  used: UsedMounts,
  host: HostFiles = HOST_FILES,
): Promise<void> {
  const down = await findMissingMounts(expectedMounts(used, host), host);
  if (down.size === 0) return;
  for (const path of new Set(findAbsolutePaths(settings, host))) {
    const point = await resolvePathUntil(
      path,
      async (place) => down.has(place) && !(await triggerAutomount(place, host)),
    );
    if (down.has(point) && !isUp(mountedTypes(host).get(point)))
      throw notMountedError(vm, path, point, down.get(point) ?? '');
  }
}

/** Adds that check for VMs that migrate here, and remembers the mounts of every managed VM. */
export function withMountChecks(hypervisor: Hypervisor, dataDir: string): Hypervisor {
  const used = new UsedMounts(dataDir);
  const disksDirectory = resolve(dataDir, 'disks');
  const check = ({ name, launch, disks = [] }: GuestDescription, done: Completion<void>): void =>
    complete(() => requireMounts(name, [launch, disks.length > 0 && disksDirectory], used), done);
  return {
    kind: hypervisor.kind,
    adopt: (reference, done) => hypervisor.adopt(reference, done),
    kill: (reference, done) => hypervisor.kill(reference, done),
    protect: (reference) => {
      hypervisor.protect?.(reference);
      // A full disk must not stop the VM. The next agent or VM tries again.
      used.remember(orNull(() => descriptorLinks(reference.pid)) ?? []).catch(() => {});
    },
    removeOrphans: (keep, done) => hypervisor.removeOrphans(keep, done),
    prepareIncoming: (options, done) =>
      check(options.description, (up) =>
        up.ok ? hypervisor.prepareIncoming(options, done) : done(up),
      ),
    checkIncoming: (description, done, mayPostcopy) =>
      check(description, (up) =>
        up.ok ? hypervisor.checkIncoming?.(description, done, mayPostcopy) : done(up),
      ),
  };
}

/** Each mount point that should be up, with what to do if it is not. */
type MountRemedies = ReadonlyMap<string, string>;

function expectedMounts(used: UsedMounts, host: HostFiles): MountRemedies {
  const remedies = new Map<string, string>();
  for (const point of used.list()) {
    remedies.set(
      point,
      `VMs have used that mount before. Mount it on that host or, if the current files are no longer on a mount: rm ${shellQuote(used.fileOf(point))}`,
    );
  }
  for (const { name, type, path } of readPools(host)) {
    if (type === 'fs' || type === 'netfs')
      remedies.set(path, `Start its pool on that host: virsh pool-start ${shellQuote(name)}`);
  }
  for (const point of configuredMounts(host)) {
    remedies.set(
      point,
      `Mount it on that host: systemctl start ${shellQuote(point)}. If it is obsolete, remove it from /etc/fstab or delete its mount unit.`,
    );
  }
  return remedies;
}

/** The kernel lists a mount point by its real path, which a configuration need not use. */
async function findMissingMounts(expected: MountRemedies, host: HostFiles): Promise<MountRemedies> {
  const types = mountedTypes(host);
  const isAutomount = async (place: string): Promise<boolean> => types.get(place) === 'autofs';
  const down = new Map<string, string>();
  for (const [point, remedy] of expected) {
    if (isUp(types.get(point))) continue;
    const real = await resolvePathUntil(point, isAutomount);
    // What is mounted below an automount, as in /net, comes up on its use or not at all.
    if (!isUp(types.get(real)) && !resolve(point).startsWith(`${real}/`)) down.set(real, remedy);
  }
  return down;
}

function isUp(type: string | undefined): boolean {
  return type !== undefined && type !== 'autofs';
}

/** Triggers an automount. A child process does it, because the access blocks while storage is away. */
async function triggerAutomount(point: string, host: HostFiles): Promise<boolean> {
  if (mountedTypes(host).get(point) === 'autofs') {
    const limit = { timeout: AUTOMOUNT_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
    await new Promise((ended) => execFile('stat', [`${point}/.`], limit, ended));
  }
  return isUp(mountedTypes(host).get(point));
}

/** Resolves a path that need not exist, but only as far as the first place where it `stops`. */
async function resolvePathUntil(
  path: string,
  stops: (place: string) => Promise<boolean>,
): Promise<string> {
  const rest = path.split('/');
  let place = '/';
  for (let links = 0; rest.length > 0 && links < LINKS_MAX; ) {
    place = join(place, rest.shift() ?? '');
    if (await stops(place)) break;
    const target = await readlink(place).catch(() => null);
    if (target === null) continue;
    links += 1;
    rest.unshift(...target.split('/'));
    place = target.startsWith('/') ? '/' : dirname(place);
  }
  return place;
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

function notMountedError(vm: string, path: string, point: string, hint: string): DwcpError {
  const what = `"${vm}" needs ${path}, but ${point} is not mounted`;
  return new DwcpError('ERR_DWCP_NOT_MOUNTED', what, { hint });
}
