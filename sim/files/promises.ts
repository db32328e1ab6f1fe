/** `node:fs/promises` on one host's files. */
import real from 'node:fs/promises';
import { optionsOf, throwIfAborted } from './arguments.ts';
import { isChunks, SimFileHandle, writeChunks } from './file-handle.ts';
import type { HostFiles } from './host-files.ts';

/** Has every function of the real module, so that an unsupported one fails the run by its name. */
export function promisesOf(files: HostFiles): typeof real {
  const writer =
    (defaultFlag: string) =>
    async (file: unknown, data: unknown, given?: unknown): Promise<unknown> => {
      if (file instanceof SimFileHandle) return file.writeFile(data, given);
      const options = { ...optionsOf(given), flag: optionsOf(given).flag || defaultFlag };
      if (!isChunks(data)) return files.call('writeFile', file, data, options);
      throwIfAborted(options);
      const fd = await files.call('open', file, options.flag, options.mode);
      return writeChunks(files, fd, data, options).finally(() => files.call('close', fd));
    };
  const plain = Object.keys(real).map((name) => [
    name,
    async (...args: unknown[]) => files.call(name, ...args),
  ]);
  return {
    ...Object.fromEntries(plain),
    constants: real.constants,
    open: async (...args: unknown[]) =>
      new SimFileHandle(files, (await files.call('open', ...args)) as number),
    readFile: async (file: unknown, options?: unknown) =>
      file instanceof SimFileHandle
        ? file.readFile(options)
        : files.call('readFile', file, options),
    writeFile: writer('w'),
    appendFile: writer('a'),
    // These two return an iterator, where a rejected promise would go unnoticed.
    watch: () => files.callSync('watch'),
    glob: () => files.callSync('glob'),
  };
}
