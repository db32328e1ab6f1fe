/** The size and page size of a QEMU's RAM, read from its command line. */

import { statfsSync } from 'node:fs';
import { basename } from 'node:path';
import { HOST_FILES } from '../../system/host-files.ts';
import { fileSystemTypesByMount, mountPointBehindLinks } from '../../system/mount-table.ts';
import { nullOnError } from '../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from './command-line.ts';

export interface RamPart {
  readonly sizeBytes: number;
  /** 0 for pages of 4 KiB. */
  readonly hugePageBytes: number;
}

/**
 * The QEMU arguments that put a VM's RAM in a shared file, which dwcp can map and copy itself.
 * `mem-path` is a directory, so that the file is freed when QEMU exits.
 */
export const SHARED_RAM_EXAMPLE_ARGS =
  '-object memory-backend-file,id=ram0,size=SIZE,share=on,mem-path=/dev/shm -machine memory-backend=ram0';

/** The path prefix of inherited files. Such a path is valid only inside the inheriting process. */
export const FD_PATH_PREFIX = '/proc/self/fd/';
/** The type that `statfs` gives for files of huge pages. */
export const HUGETLBFS_MAGIC = 0x958458f6;
const MIB = 2 ** 20;
/** QEMU's RAM size without `-m`. */
const DEFAULT_RAM_BYTES = 128 * MIB;

/**
 * The size and page size of each part of a VM's RAM. `pid` is the running QEMU's, or null if it has
 * not started yet.
 */
export function ramParts(args: readonly string[], pid: number | null): readonly RamPart[] {
  const options = readCommandLine(args);
  const { machine, dimms } = ramBackendIds(options);
  const partsOf = (ids: readonly string[]): readonly RamPart[] => {
    const backends = options.filter(isMemoryBackend);
    const settings = backends.map(({ value }) => OptionSettings.read(value ?? '', 'qom-type'));
    return settings
      .filter((each) => ids.includes(each.get('id') ?? ''))
      .flatMap((each) => ramPartOf(each, pid) ?? []);
  };
  const parsed = partsOf(machine);
  const path = options.findLast(({ name }) => name === 'mem-path')?.value ?? null;
  const implicitRam = {
    sizeBytes: baseRamBytes(options),
    hugePageBytes: hugePageBytesAt(path, pid),
  };
  return [...(parsed.length === 0 ? [implicitRam] : parsed), ...partsOf(dimms)];
}

/**
 * Rewrites a running QEMU's arguments to state the huge page size of each RAM file that is named as
 * `/proc/self/fd/N`. Another host could not find the page size from such a path.
 */
export function withExplicitHugePages(args: readonly string[], pid: number): readonly string[] {
  if (!args.some((arg) => arg.includes(FD_PATH_PREFIX))) return args;
  const parsed = readCommandLine(args).map((option) => {
    if (!isMemoryBackend(option)) return option;
    const settings = OptionSettings.read(option.value ?? '', 'qom-type');
    const path = settings.get('mem-path');
    const pageBytes = path?.startsWith(FD_PATH_PREFIX) ? hugePageBytesAt(path, pid) : 0;
    if (pageBytes === 0) return option;
    const memfd = settings.withDottedKeys().with({
      'qom-type': 'memory-backend-memfd',
      'mem-path': null,
      hugetlb: 'on',
      hugetlbsize: String(pageBytes),
    });
    return { ...option, value: String(memfd) };
  });
  return writeCommandLine(parsed);
}

/** The size given by `-m`. */
function baseRamBytes(options: readonly CommandOption[]): number {
  const memory = options.findLast(({ name }) => name === 'm')?.value ?? '';
  return (
    parseSizeBytes(OptionSettings.read(memory, 'size').get('size') ?? '', MIB) ?? DEFAULT_RAM_BYTES
  );
}

/** Ids of the backends that are RAM of the guest, and not of a device. */
export function ramBackendIds(options: readonly CommandOption[]): {
  readonly machine: readonly string[];
  readonly dimms: readonly string[];
} {
  const idsOf = (idOfOption: (option: CommandOption) => string | null): readonly string[] =>
    options.flatMap((option) => idOfOption(option) ?? []);
  const machine = idsOf(({ name, value }) => {
    const settings = OptionSettings.read(value ?? '', 'type');
    if (name === 'machine' || name === 'M') return settings.get('memory-backend');
    return name === 'numa' ? settings.get('memdev') : null;
  });
  const dimmBackendIds = idsOf(({ name, value }) => {
    const settings = OptionSettings.read(value ?? '', 'driver');
    const isDimm = name === 'device' && settings.get('driver') === 'pc-dimm';
    return isDimm ? settings.get('memdev') : null;
  });
  return { machine, dimms: dimmBackendIds };
}

/** The size and page size of a backend. Null without a valid `size`. */
export function ramPartOf(settings: OptionSettings, pid: number | null = null): RamPart | null {
  const sizeBytes = parseSizeBytes(settings.get('size') ?? '', 1);
  if (sizeBytes === null) return null;
  if (!settings.isOn('hugetlb')) {
    return { sizeBytes, hugePageBytes: hugePageBytesAt(settings.get('mem-path'), pid) };
  }
  return { sizeBytes, hugePageBytes: parseSizeBytes(settings.get('hugetlbsize') ?? '2M', 1) ?? 0 };
}

/** The huge page size of the file system at `path`, or 0. No file system that could hang is asked. */
function hugePageBytesAt(path: string | null, pid: number | null): number {
  if (path === null || (pid === null && path.startsWith(FD_PATH_PREFIX))) return 0;
  const mounts = fileSystemTypesByMount(HOST_FILES);
  const mountPoint = mountPointBehindLinks(
    mounts,
    path.replace(/^\/proc\/self\//, `/proc/${pid}/`),
  );
  // A memfd is on no mount, and its name reads like a file in the root directory.
  const isMemfd = path.startsWith(FD_PATH_PREFIX) && mountPoint === '/';
  if (!isMemfd && mounts.get(mountPoint) !== 'hugetlbfs') return 0;
  const place = isMemfd ? `/proc/${pid}/fd/${basename(path)}` : mountPoint;
  const status = nullOnError(() => statfsSync(place));
  return status?.type === HUGETLBFS_MAGIC ? status.bsize : 0;
}

export function isMemoryBackend({ name, value }: CommandOption): boolean {
  const type =
    name === 'object' ? OptionSettings.read(value ?? '', 'qom-type').get('qom-type') : null;
  return type?.startsWith('memory-backend-') === true;
}

/** Parses a QEMU size into bytes. A bare number counts in `unit`. Null unless a positive multiple of 4 KiB. */
export function parseSizeBytes(text: string, unit: number): number | null {
  const [, number, unitSuffix = ''] = /^(\d+(?:\.\d+)?)([KMGT]?)$/i.exec(text) ?? [];
  const factor = unitSuffix === '' ? unit : 1024 ** ('KMGT'.indexOf(unitSuffix.toUpperCase()) + 1);
  const bytes = Number(number) * factor;
  return bytes > 0 && bytes % 4096 === 0 ? bytes : null;
}
