/** Which of this host's configured mounts are not up. */
import { readlinkSync } from 'node:fs';
import { posix } from 'node:path';
import { nullOnError } from '../util/errors.ts';
import type { HostFiles } from './host-files.ts';

/** Units that packages ship are left out: most are conditional, like `var-lib-machines.mount`. */
const UNIT_DIRECTORIES = [
  '/etc/systemd/system',
  '/run/systemd/system',
  '/usr/local/lib/systemd/system',
];

const SYSTEM_MOUNT_POINTS = ['/', '/dev', '/dev/shm', '/proc', '/run', '/tmp', '/var'];
/** The kernel's limit. */
const LINKS_MAX = 40;

/** The table is needed for every call on a VM's storage, and seldom changes. */
const MOUNT_POINTS_KEPT_MS = 100;
let cachedMountPoints = { readAtMs: -MOUNT_POINTS_KEPT_MS, points: new Set<string>() };

/** The mount points of /etc/fstab and of the administrator's mount units. */
export function configuredMounts(host: HostFiles): readonly string[] {
  const fstabMountPoints = parseMountTable(host.readText('/etc/fstab')).map(
    ([, point = '']) => point,
  );
  const systemdMountPoints = UNIT_DIRECTORIES.flatMap((directory) =>
    host
      .listDirectory(directory)
      .filter((name) => name.endsWith('.mount'))
      .map((name) => /^\s*Where\s*=(.*)$/m.exec(host.readText(`${directory}/${name}`) ?? ''))
      .map((where) => where?.[1]?.trim() ?? ''),
  );
  const mountPoints = [...fstabMountPoints, ...systemdMountPoints].filter((point) =>
    point.startsWith('/'),
  );
  return [...new Set(mountPoints.map((point) => posix.resolve(point)))].filter(
    (point) => point !== '/',
  );
}

/** The type of the topmost file system at each mount point. An idle automount has `autofs`. */
export function fileSystemTypesByMount(host: HostFiles): ReadonlyMap<string, string> {
  const rows = parseMountTable(host.readText('/proc/self/mounts'));
  return new Map(rows.map(([, point = '', type = '']) => [point, type]));
}

/** The nearest mount point at or above an absolute path. It is found without touching the path. */
export function mountPointOf(host: HostFiles, path: string): string {
  const nowMs = performance.now();
  if (nowMs - cachedMountPoints.readAtMs >= MOUNT_POINTS_KEPT_MS)
    cachedMountPoints = { readAtMs: nowMs, points: new Set(fileSystemTypesByMount(host).keys()) };
  return nearestMountPoint(cachedMountPoints.points, path);
}

/** What is mounted at or above a path without links, such as `/dev/sda1` or `server:/export`. */
export function mountSourceOf(host: HostFiles, realPath: string): string | undefined {
  const rows = parseMountTable(host.readText('/proc/self/mounts'));
  const sourceByPoint = new Map(rows.map(([source = '', point = '']) => [point, source]));
  return sourceByPoint.get(nearestMountPoint(sourceByPoint, realPath));
}

function nearestMountPoint(points: { has(point: string): boolean }, path: string): string {
  let point = posix.resolve('/', path);
  while (point !== '/' && !points.has(point)) point = posix.dirname(point);
  return point;
}

/** As `mountPointOf`, after following the links that lie on the operating system's own mounts. */
export function mountPointBehindLinks(mounts: ReadonlyMap<string, string>, path: string): string {
  let linksLeft = LINKS_MAX;
  const follow = (whole: string): string => {
    if (whole === '/') return whole;
    const directory = follow(posix.dirname(whole));
    const place = posix.join(directory, posix.basename(whole));
    const isOnSystemMount = SYSTEM_MOUNT_POINTS.includes(nearestMountPoint(mounts, place));
    const target = isOnSystemMount ? nullOnError(() => readlinkSync(place)) : null;
    return target === null || --linksLeft < 0 ? place : follow(posix.resolve(directory, target));
  };
  return nearestMountPoint(mounts, follow(posix.resolve(path)));
}

/** Both tables are in the format of fstab(5), which writes a blank as `\040`. */
function parseMountTable(table: string | null): readonly (readonly string[])[] {
  const unescapeField = (field: string): string =>
    field.replace(/\\([0-7]{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8)));
  const lines = (table ?? '').split('\n').map((line) => line.trim());
  return lines
    .filter((line) => !line.startsWith('#'))
    .map((line) => line.split(/\s+/).map(unescapeField));
}
