/** Which of this host's configured mounts are not up. */
import { posix } from 'node:path';
import type { HostFiles } from './host-files.ts';

/** Units that packages ship are left out: most are conditional, like `var-lib-machines.mount`. */
const UNIT_DIRECTORIES = [
  '/etc/systemd/system',
  '/run/systemd/system',
  '/usr/local/lib/systemd/system',
];

/** The table is read for every look at a disk, and seldom changes. */
let cachedMountTable = { table: null as string | null, rows: parseMountTable(null) };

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

/** The device or server that is mounted above `file`. Empty for the root file system. */
export function mountSourceOf(host: HostFiles, file: string): string {
  const table = host.readText('/proc/self/mounts');
  if (table !== cachedMountTable.table) cachedMountTable = { table, rows: parseMountTable(table) };
  return cachedMountTable.rows.findLast(([, point]) => file.startsWith(`${point}/`))?.[0] ?? '';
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
