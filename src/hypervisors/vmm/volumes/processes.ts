/** The real implementation of `ProcessInspector`. */

import { readFile } from 'node:fs/promises';
import { setTimeout as delay } from 'node:timers/promises';
import type {
  HostProcess,
  OpenVolume,
  ProcessInspector,
  ResolvedPath,
} from '../../../ports/writers.ts';
import { printable } from '../../../util/printable.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { isQemuProgram } from '../../process/programs.ts';
import { parseStat } from '../../process/stat.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import type { ProcessFiles, WrittenFile } from '../../storage/operations.ts';
import { storage } from '../../storage/storage.ts';
import { identifyVolumeAt } from './host.ts';
import { readProbeTokens } from './probes.ts';

const LOOKUP_TIMEOUT_MS = 1_000;
const CACHED_LOOKUPS_MAX = 16_384;

export function realProcessInspector(): ProcessInspector {
  const [volumes, commandLines] = [new Lookups<ResolvedPath | null>(), new Lookups<string>()];

  async function describe(
    found: ProcessFiles,
    timeout: Promise<undefined>,
  ): Promise<HostProcess[]> {
    const { pid, isContained } = found;
    const stat = parseStat(found.stat);
    if (stat === null) return [];
    const key = `${pid} ${stat.startTicks} ${stat.name}`;
    const files: OpenVolume[] = [];
    const addFile = async ({ fd, target, inode }: WrittenFile) => {
      const identify = () => identifyVolumeAt(`/proc/${pid}/fd/${fd}`).catch(nullIfAbsentOrDenied);
      const volume = await volumes.get(`${key} ${inode} ${target}`, identify, timeout);
      if (volume !== null) files.push({ ...volume, realPath: target });
    };
    const distinctFiles = new Map(found.files?.map((file) => [file.inode + file.target, file]));
    await Promise.all([...distinctFiles.values()].map(addFile));
    files.sort((a, b) => (a.realPath < b.realPath ? -1 : 1));
    const isQemu = isQemuProgram(stat.name, found.binary);
    const read = () => readFile(`/proc/${pid}/cmdline`, 'utf8');
    const commandLine = (isQemu && (await commandLines.get(key, read, timeout))) || '';
    return [
      {
        pid,
        startTicks: stat.startTicks,
        program: printable(stat.name),
        qemuArgs: isQemu ? commandLine.split('\0').slice(1, -1) : null,
        isContained,
        files: found.files && files,
      },
    ];
  }

  return {
    list: (skippedPids, done) =>
      completeFromPromise(async () => {
        const found = await storage.findWrittenFiles([process.pid, ...skippedPids]);
        const timeout = delay(LOOKUP_TIMEOUT_MS, undefined, { ref: false });
        return (await Promise.all(found.map((each) => describe(each, timeout)))).flat();
      }, done),
    resolve: (path, done) =>
      completeFromPromise(async () => {
        const resolve = async (): Promise<ResolvedPath> => {
          const realPath = await storage.realpath(path);
          const volume = await identifyVolumeAt(realPath);
          const isFile = volume?.identity.isDevice === false;
          return { ...volume, realPath, probes: isFile ? await readProbeTokens(realPath) : null };
        };
        return (await resolve().catch((error) => nullIfAbsentOrDenied(error, path))) ?? {};
      }, done),
  };
}

/** Remembers what does not change while a process lives, so that a lookup that hangs is made once. */
class Lookups<T> {
  readonly #byKey = new Map<string, Promise<T | undefined>>();

  /** Undefined after a failure or the timeout. */
  get(key: string, lookUp: () => Promise<T>, timeout: Promise<undefined>): Promise<T | undefined> {
    if (this.#byKey.size >= CACHED_LOOKUPS_MAX) this.#byKey.clear();
    const lookup = this.#byKey.get(key) ?? lookUp().catch(() => void this.#byKey.delete(key));
    this.#byKey.set(key, lookup);
    return Promise.race([lookup, timeout]);
  }
}
