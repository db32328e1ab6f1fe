/**
 * The mount points on which this host's VMs have had files open. No table lists what a script, ZFS
 * or an operator mounts, so only this memory tells after a reboot that such a mount is missing.
 */
import { mkdir, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { HOST_FILES, type HostFiles, orNull } from '../system/host-files.ts';
import { mountedTypes } from '../system/mount-table.ts';

const MOUNTS_MAX = 1_024;
const VOLATILE = ['/dev', '/proc', '/sys', '/run', '/var/lib/libvirt/qemu/ram'];

/** Each mount point is the name of an empty file, so that `rm` forgets it. */
export class UsedMounts {
  readonly #dataDir: string;
  readonly #directory: string;

  constructor(dataDir: string) {
    this.#dataDir = resolve(dataDir);
    this.#directory = join(this.#dataDir, 'mounts');
  }

  list(): readonly string[] {
    const names = HOST_FILES.names(this.#directory);
    return names.flatMap((name) => orNull(() => decodeURIComponent(name)) ?? []);
  }

  fileOf(point: string): string {
    return join(this.#directory, encodeURIComponent(point));
  }

  /** `openFiles` are real paths. The mounts above and inside the data directory are dwcp's own. */
  async remember(openFiles: readonly string[], host: HostFiles = HOST_FILES): Promise<void> {
    const known = this.list();
    const fresh = [...mountedTypes(host).keys()]
      .filter((point) => !known.includes(point) && !isWithin(this.#dataDir, point))
      .filter((point) => ![...VOLATILE, this.#dataDir].some((top) => isWithin(point, top)))
      .filter((point) => openFiles.some((file) => isWithin(file, point)));
    for (const point of fresh.slice(0, Math.max(0, MOUNTS_MAX - known.length))) {
      await mkdir(this.#directory, { recursive: true });
      await writeFile(this.fileOf(point), '', { flush: true });
    }
  }
}

function isWithin(path: string, directory: string): boolean {
  return `${path}/`.startsWith(join(directory, '/'));
}
