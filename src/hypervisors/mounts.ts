/**
 * Keeps a VM from opening files below a mount point that is not up. The directory underneath may
 * hold outdated images, and whatever is written there disappears once the mount covers it.
 */
import { execFile } from 'node:child_process';
import { readlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { GuestDescription, Hypervisor } from '../ports/hypervisor.ts';
import { parseXml, type XmlElement } from '../protocols/libvirt/xml.ts';
import { HOST_FILES, type HostFiles } from '../system/host-files.ts';
import { configuredMounts, mountedTypes } from '../system/mount-table.ts';
import { type Completion, DwcpError } from '../util/errors.ts';
import { shellQuote } from '../util/input/name.ts';
import { complete } from '../util/promised.ts';

const AUTOMOUNT_WITHIN_MS = 5_000;
/** The kernel's limit. */
const LINKS_MAX = 40;
const POOLS = '/etc/libvirt/storage';

/** Rejects if a path in `settings`, a VM's definition or launch data, needs a mount that is down. */
export async function requireMounts(
  vm: string,
  settings: unknown,
  host: HostFiles = HOST_FILES,
): Promise<void> {
  const down = await downMounts(host);
  if (down.size === 0) return;
  for (const path of new Set(pathsIn(settings, host))) {
    const point = await follow(
      path,
      async (place) => down.has(place) && !(await comesUp(place, host)),
    );
    if (down.has(point) && !isUp(mountedTypes(host).get(point))) throw notMounted(vm, path, point);
  }
}

/** The same check for VMs that migrate here. `disksDirectory` receives copied disks by default. */
export function requiringMounts(hypervisor: Hypervisor, disksDirectory: string): Hypervisor {
  const check = ({ name, launch, disks = [] }: GuestDescription, done: Completion<void>): void =>
    complete(() => requireMounts(name, [launch, disks.length > 0 && disksDirectory]), done);
  return {
    kind: hypervisor.kind,
    adopt: (reference, done) => hypervisor.adopt(reference, done),
    protect: (reference) => hypervisor.protect?.(reference),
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

/** The kernel lists a mount point by its real path, which /etc/fstab need not use. */
async function downMounts(host: HostFiles): Promise<ReadonlySet<string>> {
  const types = mountedTypes(host);
  const isDown = (point: string): boolean => !isUp(types.get(point));
  const isAutomount = async (place: string): Promise<boolean> => types.get(place) === 'autofs';
  const points = configuredMounts(host).filter(isDown);
  const real = await Promise.all(points.map((point) => follow(point, isAutomount)));
  return new Set(real.filter(isDown));
}

function isUp(type: string | undefined): boolean {
  return type !== undefined && type !== 'autofs';
}

/** Triggers an automount. A child process does it, because the access blocks while storage is away. */
async function comesUp(point: string, host: HostFiles): Promise<boolean> {
  if (mountedTypes(host).get(point) === 'autofs') {
    const limit = { timeout: AUTOMOUNT_WITHIN_MS, killSignal: 'SIGKILL' } as const;
    await new Promise((ended) => execFile('stat', [`${point}/.`], limit, ended));
  }
  return isUp(mountedTypes(host).get(point));
}

/** Resolves a path that need not exist, but only as far as the first place where it `stops`. */
async function follow(path: string, stops: (place: string) => Promise<boolean>): Promise<string> {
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
function pathsIn(value: unknown, host: HostFiles): readonly string[] {
  if (typeof value === 'object' && value !== null) {
    return Object.values(value).flatMap((each) => pathsIn(each, host));
  }
  if (typeof value !== 'string') return [];
  if (value.startsWith('<domain')) return pathsInXml(parseXml(value), host);
  const found = value.match(/(?<=^|[="]|\bfile:)\/(?:[^,"]|,,)*/g) ?? [];
  return found.map((path) => path.replaceAll(',,', ','));
}

function pathsInXml(
  { attributes, text, children }: XmlElement,
  host: HostFiles,
): readonly string[] {
  const { pool } = attributes;
  const poolXml = pool && !pool.includes('/') ? host.readText(`${POOLS}/${pool}.xml`) : null;
  const poolPath = /<path>(.*)<\/path>/.exec(poolXml ?? '')?.[1] ?? '';
  return [
    ...[...Object.values(attributes), text.trim(), poolPath].filter((each) => each.startsWith('/')),
    ...children.flatMap((child) => pathsInXml(child, host)),
  ];
}

function notMounted(vm: string, path: string, point: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_NOT_MOUNTED',
    `"${vm}" needs ${path}, but ${point} is not mounted`,
    {
      hint: `Mount it on that host: systemctl start ${shellQuote(point)}. If it is obsolete, remove it from /etc/fstab or delete its mount unit.`,
    },
  );
}
