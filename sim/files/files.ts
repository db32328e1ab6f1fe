/** The files of all hosts in one world, and the calls of `node:fs` that they answer. */
import type fsPromises from 'node:fs/promises';
import { tmpdir } from 'node:os';
import type { AnyFunction } from '../tripwires.ts';
import type { SimHost } from '../world/world.ts';
import { optionsOf } from './arguments.ts';
import { callbackFunction, createStream, type StreamKind, syncFunction } from './callbacks.ts';
import { SimFileHandle } from './file-handle.ts';
import { type FilesContext, HostFiles } from './host-files.ts';
import { FIRST_FD } from './kernel.ts';
import { promisesOf } from './promises.ts';

const FUNCTION = /^node:fs(\/promises)?\.([a-z]\w*?)(Sync)?(?:\.native)?$/;

interface Mounted {
  readonly files: HostFiles;
  readonly promises: typeof fsPromises;
}

export class SimFiles {
  readonly #filesContext: FilesContext;
  readonly #hosts = new Map<SimHost, Mounted>();

  constructor(filesContext: Pick<FilesContext, 'current' | 'failRun'>) {
    const cwd = process.cwd();
    const directories = ['/tmp', '/var/tmp', tmpdir(), cwd];
    this.#filesContext = { ...filesContext, cwd, directories };
  }

  /** The same object across crashes. Any code may use it, also after the run. */
  promisesOf(host: SimHost): typeof fsPromises {
    return this.#of(host).promises;
  }

  /** By a tripwire's name. Code without a host and a real descriptor get no substitute. */
  substitute(what: string, [first]: readonly unknown[]): AnyFunction | undefined {
    const [, promised, name, sync] = FUNCTION.exec(what) ?? [];
    if (name === undefined) return undefined;
    const { host } = this.#filesContext.current();
    if (host === null || (typeof first === 'number' && first < FIRST_FD)) return undefined;
    const { files, promises } = this.#of(host);
    if (promised !== undefined) return Reflect.get(promises, name);
    if (sync !== undefined) return syncFunction(files, name);
    const isStream = name === 'createReadStream' || name === 'createWriteStream';
    return isStream ? streamFunction(files, name) : callbackFunction(files, name);
  }

  #of(host: SimHost): Mounted {
    let mounted = this.#hosts.get(host);
    if (mounted === undefined) {
      const files = new HostFiles(host, this.#filesContext);
      mounted = { files, promises: promisesOf(files) };
      this.#hosts.set(host, mounted);
    }
    return mounted;
  }
}

function streamFunction(files: HostFiles, kind: StreamKind): AnyFunction {
  return (path: unknown, given: unknown) => {
    const options = optionsOf(given);
    const { fd } = options as { fd?: unknown };
    if (fd instanceof SimFileHandle) return fd[kind](options);
    // With a real descriptor, the stream's calls must meet the tripwires.
    const isReal = typeof fd === 'number' && fd < FIRST_FD;
    return createStream(files, kind, path, isReal ? { fs: undefined, ...options } : options);
  };
}
