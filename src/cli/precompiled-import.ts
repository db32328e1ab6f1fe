/**
 * V8 compiles a function at its first call, and discards the result if the function then goes unused
 * for a while. An agent migrates rarely, so it would compile most of a migration's code each time,
 * some of it while the VM is paused. These flags affect the whole process, so only `dwcp agent` sets
 * them, and the library does not.
 */
import { setFlagsFromString } from 'node:v8';

/** Runs `importModules`. All functions of the modules that it loads are compiled, and stay so. */
export async function importPrecompiled<T>(importModules: () => Promise<T>): Promise<T> {
  setFlagsFromString('--no-lazy');
  try {
    return await importModules();
  } finally {
    setFlagsFromString('--lazy');
    setFlagsFromString('--no-flush-bytecode');
  }
}
