/**
 * The mount points on which this host's VMs have had files open. No table lists what a script, ZFS
 * or an operator mounts, so only this memory tells after a reboot that such a mount is missing.
 */
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { HOST_FILES, type HostFiles } from '../../system/host-files.ts';
import { fileSystemTypesByMount } from '../../system/mount-table.ts';
import { nullOnError } from '../../util/errors.ts';
import { syncPathAsync } from '../../util/replace-file.ts';

const MOUNTS_MAX = 1_024;
const VOLATILE_DIRECTORIES = ['/dev', '/proc', '/sys', '/run', '/var/lib/libvirt/qemu/ram'];

/** Each mount point is the name of an empty file, so that `rm` forgets it. */
export class UsedMounts {
  readonly #dataDir: string;
  readonly #directory: string;

  constructor(dataDir: string) {
    this.#dataDir = resolve(dataDir);
    this.#directory = join(this.#dataDir, 'mounts');
  }

  list(): readonly string[] {
    const names = HOST_FILES.listDirectory(this.#directory);
    return names.flatMap((name) => nullOnError(() => decodeURIComponent(name)) ?? []);
  }

  markerFileOf(mountPoint: string): string {
    return join(this.#directory, encodeURIComponent(mountPoint));
  }

  /** `openFiles` are real paths. The mounts above and inside the data directory are dwcp's own. */
  async recordMountsOf(openFiles: readonly string[], host: HostFiles = HOST_FILES): Promise<void> {
    const recordedMountPoints = this.list();
    const newMountPoints = [...fileSystemTypesByMount(host).keys()]
      .filter(
        (mountPoint) =>
          !recordedMountPoints.includes(mountPoint) && !isWithin(this.#dataDir, mountPoint),
      )
      .filter(
        (mountPoint) =>
          ![...VOLATILE_DIRECTORIES, this.#dataDir].some((top) => isWithin(mountPoint, top)),
      )
      .filter((mountPoint) => openFiles.some((file) => isWithin(file, mountPoint)));
    for (const mountPoint of newMountPoints.slice(
      0,
      Math.max(0, MOUNTS_MAX - recordedMountPoints.length),
    )) {
      await mkdir(this.#directory, { recursive: true });
      await writeFile(this.markerFileOf(mountPoint), '');
      await syncPathAsync(this.markerFileOf(mountPoint));
    }
  }
}

function isWithin(path: string, directory: string): boolean {
  return `${path}/`.startsWith(join(directory, '/'));
}
