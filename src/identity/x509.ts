/** Loads @peculiar/x509 without leaving a change in the globals of the program that embeds dwcp. */
import { createRequire } from 'node:module';
import type * as X509 from '@peculiar/x509';

const require = createRequire(import.meta.url);
let cachedLibrary: typeof X509 | undefined;

/** Lazy, because the library takes a fifth of an agent's startup time and many agents have no CRL. */
export function loadX509(): typeof X509 {
  cachedLibrary ??= loadWithoutGlobals();
  return cachedLibrary;
}

function loadWithoutGlobals(): typeof X509 {
  const previousGlobals = tslibGlobals();
  const missingShims = Object.entries(reflectMetadataShims()).filter(
    ([name]) => !(name in Reflect),
  );
  Object.assign(Reflect, Object.fromEntries(missingShims));
  try {
    return require('@peculiar/x509');
  } finally {
    for (const [name] of missingShims) Reflect.deleteProperty(Reflect, name);
    for (const [name] of tslibGlobals()) Reflect.deleteProperty(globalThis, name);
    Object.defineProperties(globalThis, Object.fromEntries(previousGlobals));
  }
}

/** tslib, which the library depends on, also publishes its exports as globals such as `__extends`. */
function tslibGlobals(): [string, PropertyDescriptor][] {
  return Object.entries(Object.getOwnPropertyDescriptors(globalThis)).filter(
    ([name, { value }]) => name.startsWith('__') && typeof value === 'function',
  );
}

/** The three functions of `reflect-metadata` that the library needs, and only while it loads. */
function reflectMetadataShims(): object {
  const metadata = new WeakMap<object, Map<unknown, unknown>>();
  const get = (key: unknown, target: object): unknown => metadata.get(target)?.get(key);
  const defineMetadata = (key: unknown, value: unknown, target: object): void => {
    metadata.set(target, (metadata.get(target) ?? new Map()).set(key, value));
  };
  return { getMetadata: get, getOwnMetadata: get, defineMetadata };
}
