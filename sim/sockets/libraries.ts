/**
 * Some libraries keep a timer or connections for the whole process. Simulated hosts must not share
 * those, and they must not outlive a run, so a run replaces the functions that hand them out.
 */
import { createRequire } from 'node:module';

type Exports = Record<string, (...args: unknown[]) => unknown>;

const REPLACEMENTS: readonly (readonly [file: RegExp, replace: (real: Exports) => object])[] = [
  [
    /\/undici\/lib\/util\/timers\.js$/,
    () => ({
      setTimeout: ownTimer,
      setFastTimeout: ownTimer,
      clearTimeout,
      clearFastTimeout: clearTimeout,
    }),
  ],
  [
    /\/@grpc\/grpc-js\/build\/src\/subchannel-pool\.js$/,
    ({ getSubchannelPool }) => ({ getSubchannelPool: () => getSubchannelPool?.(false) }),
  ],
];

/** Returns a function that undoes it. */
export function replaceSharedStateOfLibraries(): () => void {
  const undos = Object.entries(createRequire(process.execPath).cache).flatMap(([path, module]) => {
    const replace = REPLACEMENTS.find(([file]) => file.test(path))?.[1];
    if (replace === undefined || module === undefined) return [];
    const real = { ...module.exports };
    Object.assign(module.exports, replace(real));
    return () => Object.assign(module.exports, real);
  });
  return () => {
    for (const undo of undos) undo();
  };
}

function ownTimer(callback: (argument: unknown) => void, ms: number, argument: unknown): object {
  const timer = setTimeout(callback, ms, argument).unref();
  return Object.assign(timer, { clear: () => clearTimeout(timer) });
}
