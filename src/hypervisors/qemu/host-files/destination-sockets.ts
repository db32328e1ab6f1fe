/**
 * A destination QEMU binds its sockets as it starts. In a shared directory they would replace those
 * of its source, permanently if the migration aborts. So they wait under another name until the VM arrives.
 */
import { basename, resolve } from 'node:path';
import { workingDirectoryOf } from '../../process/find.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';
import { filesCreatedByQemu } from './created-files.ts';

export class DestinationSockets {
  readonly #paths: readonly string[];
  /** Unique, so that no other QEMU of this VM takes these sockets for its own. */
  readonly #suffix: string;

  constructor(args: readonly string[], workingDirectory: string, runDirectory: string) {
    this.#paths = filesCreatedByQemu(args).map((file) => resolve(workingDirectory, file));
    this.#suffix = `.dwcp-${basename(runDirectory)}`;
  }

  /** Puts back each socket that `launch` replaces. A socket works under any name of its inode. */
  async keepExisting<T>(launch: () => Promise<T>): Promise<T> {
    const keptNameOf = (path: string): string => `${path}${this.#suffix}.source`;
    const kept: string[] = [];
    try {
      for (const path of this.#paths) {
        if (!(await storage.lstat(path).catch(nullUnlessHung))?.isSocket()) continue;
        await storage.link(path, keptNameOf(path)).then(() => kept.push(path), nullUnlessHung);
      }
      return await launch();
    } finally {
      for (const path of kept) {
        await storage.remove(path + this.#suffix);
        await storage.rename(path, path + this.#suffix).catch(nullUnlessHung);
        await storage.rename(keptNameOf(path), path);
      }
    }
  }

  /** Call it once the VM has arrived. */
  async place(): Promise<void> {
    await Promise.allSettled(this.#paths.map((path) => storage.rename(path + this.#suffix, path)));
  }

  async discard(): Promise<void> {
    await Promise.allSettled(this.#paths.map((path) => storage.remove(path + this.#suffix)));
  }
}

/** Rejects instead of throwing, for callers to whom the sockets matter less than their own work. */
export async function destinationSocketsOf(
  pid: number,
  args: readonly string[],
  runDirectory: string,
): Promise<DestinationSockets> {
  return new DestinationSockets(args, workingDirectoryOf(pid), runDirectory);
}
