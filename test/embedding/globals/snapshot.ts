/** Records every property that can be reached from some objects, and reports what changed since. */

type Properties = Map<string | symbol, readonly unknown[]>;

const PROTOTYPE = Symbol('prototype');

export class Snapshot {
  readonly #objects = new Map<object, { path: string; properties: Properties }>();

  /** `ignored` holds the objects that change in any program. */
  constructor(roots: Record<string, unknown>, ignored: ReadonlySet<unknown>) {
    // Breadth first, so that each object is named by its shortest path.
    const queue = Object.entries(roots);
    for (const [path, value] of queue) {
      if (!isObject(value) || ignored.has(value) || this.#objects.has(value)) continue;
      const properties = propertiesOf(value);
      this.#objects.set(value, { path, properties });
      for (const [key, [child]] of properties) queue.push([`${path}.${String(key)}`, child]);
    }
  }

  /** The paths of the properties that were added, removed or replaced. */
  changes(): string[] {
    return [...this.#objects].flatMap(([object, { path, properties: before }]) => {
      const after = propertiesOf(object);
      return [...new Set([...before.keys(), ...after.keys()])]
        .filter((key) => !isSame(before.get(key), after.get(key)))
        .map((key) => `${path}.${String(key)}`);
    });
  }
}

/** Calls no getter. */
function propertiesOf(object: object): Properties {
  const properties: Properties = new Map([[PROTOTYPE, [Object.getPrototypeOf(object)]]]);
  for (const key of Reflect.ownKeys(object)) {
    const { value, get, set } = Object.getOwnPropertyDescriptor(object, key) ?? {};
    properties.set(key, [value, get, set]);
  }
  if (object instanceof Map || object instanceof Set) {
    properties.set('entries', [undefined, ...[...object.entries()].flat()]);
  }
  return properties;
}

function isSame(a: readonly unknown[] = [], b: readonly unknown[] = []): boolean {
  return a.length === b.length && a.every((each, index) => Object.is(each, b[index]));
}

function isObject(value: unknown): value is object {
  return Object(value) === value;
}
