/**
 * Sequential objects that histories are checked against. Values are compared by content, so plain data of
 * any kind can be stored.
 */

/** `output` is undefined when the outcome is unknown: then any answer of the object is accepted. */
export interface Model<S = unknown, I = unknown, O = unknown> {
  initial(): S;
  /** The next state, or null when the object could not have given this output here. */
  step(state: S, input: I, output: O | undefined): { readonly state: S } | null;
  /** Equal states have equal keys. */
  key(state: S): string;
  /** Splits the object into independent parts, whose histories are checked separately. */
  partition?(input: I): string;
  /**
   * True if the operation, given this output, never changes the state. `undefined` means that the
   * output is unknown.
   */
  observes?(input: I, output: O | undefined): boolean;
  /**
   * True when `wide` gives the same result as `narrow` on every state that `narrow` changes. Never true in
   * both directions.
   */
  covers?(wide: I, narrow: I): boolean;
  /**
   * Maps the operation to a plain register operation, or null. Register histories are checked much
   * faster.
   */
  asRegister?(input: I): RegisterInput | null;
}

/** A read or a write of a single value. */
export type RegisterInput =
  | { readonly op: 'read' }
  | { readonly op: 'write'; readonly value: unknown };

/** An operation on a register with compare-and-set. */
export type CasRegisterInput =
  | RegisterInput
  | { readonly op: 'cas'; readonly expect: unknown; readonly value: unknown };

/** An operation on a key-value store. */
export type KvInput =
  | { readonly op: 'get'; readonly key: string }
  | { readonly op: 'put'; readonly key: string; readonly value: unknown }
  | { readonly op: 'append'; readonly key: string; readonly value: string }
  | { readonly op: 'delete'; readonly key: string }
  | {
      readonly op: 'cas';
      readonly key: string;
      readonly expect: unknown;
      readonly value: unknown;
    };

/** `read` answers the value, null at first. The answer of `write` is ignored. */
const register: Model<unknown, RegisterInput, unknown> = {
  initial: () => null,
  step: (state, input, output) => stepRegister(state, input, output),
  key: keyOf,
  observes: (input) => input.op === 'read',
  asRegister: (input) => input,
};

/** A register with `cas`, which answers whether the value was written. */
const casRegister: Model<unknown, CasRegisterInput, unknown> = {
  initial: () => null,
  step: (state, input, output) => stepRegister(state, input, output),
  key: keyOf,
  observes: (input, output) => input.op === 'read' || (input.op === 'cas' && output === false),
  covers: (wide, narrow) =>
    wide.op === 'write' && narrow.op === 'cas' && isSameValue(wide.value, narrow.value),
  asRegister: (input) => (input.op === 'cas' ? null : input),
};

/** Many registers by key: `get`, `put`, `append` (to a string), `delete` and `cas`. */
const kv: Model<unknown, KvInput, unknown> = {
  initial: () => null,
  step: (state, input, output) => {
    if (input.op === 'get') return stepRegister(state, { op: 'read' }, output);
    if (input.op === 'delete') return { state: null };
    if (input.op === 'append') return { state: `${state ?? ''}${input.value}` };
    if (input.op === 'put') return { state: input.value };
    return stepRegister(state, input, output);
  },
  key: keyOf,
  partition: (input) => input.key,
  covers: (wide, narrow) =>
    narrow.op === 'cas' &&
    (wide.op === 'put' || wide.op === 'delete') &&
    isSameValue(wide.op === 'put' ? wide.value : null, narrow.value),
  observes: (input, output) => input.op === 'get' || (input.op === 'cas' && output === false),
  asRegister: (input) => {
    if (input.op === 'get') return { op: 'read' };
    if (input.op === 'put') return { op: 'write', value: input.value };
    return input.op === 'delete' ? { op: 'write', value: null } : null;
  },
};

/** Sequential specifications to check a history against. */
export const models: {
  readonly register: typeof register;
  readonly casRegister: typeof casRegister;
  readonly kv: typeof kv;
} = { register, casRegister, kv };

function stepRegister(
  state: unknown,
  input: { readonly op: string; readonly expect?: unknown; readonly value?: unknown },
  output: unknown,
): { readonly state: unknown } | null {
  if (input.op === 'read')
    return output === undefined || isSameValue(state, output) ? { state } : null;
  if (input.op === 'write') return { state: input.value };
  const swaps = isSameValue(state, input.expect);
  if (output !== undefined && output !== swaps) return null;
  return { state: swaps ? input.value : state };
}

/** Treats undefined and null as equal. */
function isSameValue(a: unknown, b: unknown): boolean {
  return a === b || keyOf(a) === keyOf(b);
}

/** Equal values have equal keys. */
export function keyOf(value: unknown): string {
  if (typeof value === 'string') return `s${value}`;
  if (typeof value === 'number') return `n${value}`;
  return JSON.stringify(value ?? null, (_key, item: unknown) =>
    typeof item === 'object' && item !== null && !Array.isArray(item)
      ? Object.fromEntries(Object.entries(item).sort(([x], [y]) => (x < y ? -1 : 1)))
      : item,
  );
}
