/**
 * Encodes and decodes the admin service's messages. A decoded message is a plain object with every
 * field, in the order of `proto/admin.proto`. An absent field has its proto3 default, or is null if
 * it is a message or `optional`.
 */

interface MessageClass {
  encode(message: never): { finish(): Uint8Array };
  decode(bytes: Uint8Array): object;
}

/** What can be encoded as the message `T`. Null, undefined and a default value are all left out. */
export type Encodable<T> = T extends Uint8Array
  ? T
  : T extends readonly (infer Item)[]
    ? readonly Encodable<Item>[]
    : { readonly [K in keyof T]?: Encodable<T[K]> | null | undefined };

export function encode(type: MessageClass, message: object): Buffer {
  return Buffer.from(type.encode(message as never).finish());
}

export function decode<T>(type: MessageClass, bytes: Uint8Array): T {
  return toPlainObject(type.decode(bytes)) as T;
}

/** Stands in for an absent message of this class: every field has its default. */
export function defaultMessage<T>(type: MessageClass): T {
  return decode(type, new Uint8Array());
}

/** The generated classes keep each field's default on their prototype, where a spread misses it. */
function toPlainObject(value: unknown): unknown {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value;
  if (Array.isArray(value)) return value.map(toPlainObject);
  const defaults = Object.getPrototypeOf(value);
  const isMap = defaults === Object.prototype;
  const fields = value as Record<string, unknown>;
  return Object.fromEntries(
    Object.keys(isMap ? value : defaults).map((name) => [name, toPlainObject(fields[name])]),
  );
}

function isEmpty(value: unknown): boolean {
  return Array.isArray(value) ? value.length === 0 : !value;
}

/** For fields where the node has null, and the wire an empty string or 0. */
export function emptyAsNull<T extends object, K extends keyof T>(
  message: T,
  ...names: readonly K[]
): Omit<T, K> & { [N in K]: T[N] | null } {
  const emptyFields = names.filter((name) => isEmpty(message[name]));
  return { ...message, ...Object.fromEntries(emptyFields.map((name) => [name, null])) };
}

/** For fields that are optional in the node's type: drops null, false, 0, '' and []. */
export function omitEmpty<T extends object, K extends keyof T>(
  message: T,
  ...names: readonly K[]
): Omit<T, K> & { [N in K]?: Exclude<T[N], null | false> } {
  const isFieldKept = ([name, value]: [string, unknown]) =>
    !(names.includes(name as K) && isEmpty(value));
  return Object.fromEntries(Object.entries(message).filter(isFieldKept)) as never;
}

type Widened<T> = T extends string
  ? string
  : T extends boolean
    ? boolean
    : { readonly [K in keyof T]: Widened<T[K]> };

/**
 * Takes the agent's strings, such as a state, for members of the unions in `T`. They are not checked,
 * because a newer agent may know more of them. Unlike a cast, it still demands every field of `T`.
 */
export function narrowToUnions<T>(message: NoInfer<Widened<T>>): T {
  return message as T;
}
