/** Replaces functions by ones that ask `check` first, and that otherwise look and act the same. */
import { createRequire } from 'node:module';
import { promisify } from 'node:util';
import { type AnyFunction, check, TIME_ADVICE, timekeepers } from './check.ts';

/** Whether a call needs the check. */
export type Applies = (args: readonly unknown[], self: unknown) => boolean;

const always: Applies = () => true;
/** Maps a guarded class to its guard, and every guard to itself. */
const guards = new WeakMap<object, AnyFunction>();

export function isGuard(value: object): boolean {
  return guards.get(value) === value;
}

/** Returns an empty object for a module that this Node, or this thread, does not have. */
export function builtIn(name: string): Record<string, unknown> {
  try {
    return createRequire(process.execPath)(`node:${name}`);
  } catch {
    return {};
  }
}

/** The own properties that hold functions. Getters are not called. */
export function functionsOf(owner: object): string[] {
  // In Node 20, `onread` of a handle's prototype looks like a value, but using it aborts the process.
  return Object.getOwnPropertyNames(owner)
    .filter((name) => name !== 'constructor' && name !== 'onread')
    .filter((name) => typeof Object.getOwnPropertyDescriptor(owner, name)?.value === 'function');
}

/**
 * Guards those of `names` that exist and have no guard yet. A substitute is registered under
 * `ownerName.name`. With `instead` null the function stays legal, and can only be substituted.
 */
export function guard(
  owner: object,
  ownerName: string,
  names: readonly string[],
  instead: string | null,
  applies: Applies = always,
): void {
  for (const name of names) {
    const original = Reflect.get(owner, name) as AnyFunction;
    if (typeof original !== 'function' || isGuard(original)) continue;
    const what = ownerName === 'globalThis' ? name : `${ownerName}.${name}`;
    const wrap = /^[A-Z]/.test(name) ? guardedClass : guardedFunction;
    const value = wrap(original, what, instead, applies);
    const { configurable = true, enumerable = false } =
      Object.getOwnPropertyDescriptor(owner, name) ?? {};
    Reflect.defineProperty(owner, name, { configurable, enumerable, writable: true, value });
    if (instead === TIME_ADVICE || instead === null) timekeepers.push([owner, name, value]);
  }
}

/** A proxy shares its statics with the class, whose own code reads them. */
function guardedClass(
  original: AnyFunction,
  what: string,
  instead: string | null,
  applies: Applies,
): AnyFunction {
  const known = guards.get(original);
  if (known !== undefined) return known;
  const proxy = new Proxy(original, {
    apply: (target, self, args) => {
      const substitute = applies(args, self) ? check(what, instead, args) : undefined;
      return Reflect.apply(substitute ?? target, self, args);
    },
    construct: (target, args, newTarget) => {
      const substitute = applies(args, undefined) ? check(what, instead, args) : undefined;
      if (substitute !== undefined) return Reflect.apply(substitute, undefined, args) as object;
      return Reflect.construct(target, args, newTarget === proxy ? target : newTarget) as object;
    },
  }) as AnyFunction;
  if (original.prototype?.constructor === original) {
    Reflect.defineProperty(original.prototype, 'constructor', { value: proxy });
  }
  guards.set(original, proxy).set(proxy, proxy);
  return proxy;
}

/** Not a proxy, which would have to hand out a read-only `promisify.custom` unguarded. */
function guardedFunction(
  original: AnyFunction,
  what: string,
  instead: string | null,
  applies: Applies,
): AnyFunction {
  function guarded(this: unknown, ...args: unknown[]): unknown {
    const substitute = applies(args, this) ? check(what, instead, args) : undefined;
    if (new.target === undefined) return Reflect.apply(substitute ?? original, this, args);
    return Reflect.construct(substitute ?? original, args);
  }
  for (const key of Reflect.ownKeys(original)) {
    const property = Object.getOwnPropertyDescriptor(original, key) as PropertyDescriptor;
    const { value } = property;
    if (typeof value === 'function') {
      if (value === original || key === Symbol.toPrimitive) property.value = guarded;
      else if (key === promisify.custom) property.value = guardedPromisified(value, what, instead);
      else property.value = guardedFunction(value, `${what}.${String(key)}`, instead, applies);
    }
    Reflect.defineProperty(guarded, key, property);
  }
  Object.setPrototypeOf(guarded, Object.getPrototypeOf(original));
  guards.set(guarded, guarded);
  return guarded;
}

/** A substitute takes a callback, so it cannot replace this form. The functions that this form calls are substituted instead. */
function guardedPromisified(
  original: AnyFunction,
  what: string,
  instead: string | null,
): AnyFunction {
  const proxy = new Proxy(original, {
    apply: (target, self, args) => {
      check(what, instead, args);
      return Reflect.apply(target, self, args);
    },
  });
  guards.set(proxy, proxy);
  return proxy;
}
