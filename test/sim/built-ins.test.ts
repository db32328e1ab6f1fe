/**
 * Every function of Node has a tripwire, or somebody has decided that it needs none. When a release
 * of Node adds one, guard it in `sim/tripwires/`, or add it to `unguarded.txt` if it cannot use the
 * machine except through a guarded function.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { builtinModules } from 'node:module';
import { test } from 'node:test';
import { builtIn, isGuard } from '../../sim/tripwires/guard.ts';
import '../../sim/tripwires.ts';

/** Lines of an owner and its functions. The compiler does not copy the file. */
const LIST = new URL('../../../test/sim/unguarded.txt', import.meta.url);
/** Tables of other code, and the standard streams, whose getters open them. */
const SKIPPED = /^(?:_events|_extensions|_cache|mainModule|prototype|std(?:in|out|err)|_std.*)$/;

/** Walks `owner` and its plain objects, and the properties of guarded functions. */
function unguarded(owner: object, path: string, seen: Set<unknown>): string[] {
  if (seen.has(owner)) return [];
  seen.add(owner);
  return Reflect.ownKeys(owner).flatMap((key) => {
    const name = String(key);
    if (SKIPPED.test(name) || (typeof key === 'symbol' && typeof owner !== 'function')) return [];
    const { value, get, enumerable } = Object.getOwnPropertyDescriptor(owner, key) ?? {};
    const isLazy = get !== undefined && (enumerable === true || owner === globalThis);
    const member: unknown = isLazy ? Reflect.get(owner, key) : value;
    if (typeof member === 'function' && !isGuard(member)) return [`${path} ${name}`];
    return Object(member) === member ? unguarded(member as object, `${path}.${name}`, seen) : [];
  });
}

function unguardedOfNode(): string[] {
  const names = new Set([...builtinModules, 'node:sea', 'node:sqlite', 'node:test']);
  const modules = [...names].map((name) => name.replace(/^node:/, '')).sort();
  // The modules that begin with an underscore are old names of the others' classes.
  const roots = modules.filter((name) => !/^(?:_|sys$)/.test(name));
  const owners = roots.map((name) => [name, builtIn(name)] as const);
  const seen = new Set<unknown>([globalThis, ...owners.map(([, module]) => module)]);
  return [...owners, ['globalThis', globalThis] as const].flatMap(([name, owner]) => {
    seen.delete(owner);
    return unguarded(owner, name, seen);
  });
}

test('every function of a built-in module or global is guarded against nondeterminism, or listed as harmless', () => {
  process.emitWarning = () => {};
  const listed = new Set(
    readFileSync(LIST, 'utf8')
      .split('\n')
      .map((line) => line.split(' '))
      .flatMap(([owner, ...names]) => names.map((name) => `${owner} ${name}`)),
  );
  const found = unguardedOfNode();
  assert.ok(found.includes('path join'));
  assert.deepEqual(
    found.filter((each) => !listed.has(each)),
    [],
  );
});
