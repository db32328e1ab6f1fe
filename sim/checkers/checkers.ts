/** The built-in checkers that a scenario can list. */
import { toPlain } from '../world/plain.ts';
import type { Run } from '../world/scenario.ts';
import type { Checker } from '../world/violation.ts';
import { checkLinearizability } from './linearizability.ts';
import type { Model } from './models.ts';
import type { Operation } from './operation.ts';
import { checkOwnership, type RunInterval } from './ownership.ts';

/** A generous wall-clock limit for loaded machines. The search usually takes milliseconds. */
const MAX_MS = 60_000;

/**
 * Checks that the clients' history is linearizable under `model`. A timeout counts as a failure.
 */
function linearizability<S, I, O>(
  model: Model<S, I, O>,
  options: { readonly maxMs?: number } = {},
): Checker<Run<I, O>> {
  return {
    name: 'linearizability',
    audit: ({ clients }) => {
      const history = clients.history as readonly Operation<I, O>[];
      const result = checkLinearizability(model, history, { maxMs: options.maxMs ?? MAX_MS });
      if (result.verdict === 'linearizable') return null;
      const { witness } = result;
      const message =
        witness === undefined
          ? 'the checker ran out of time, which is no pass'
          : `no order explains ${JSON.stringify(toPlain(witness.operation))}`;
      return { message, details: toPlain(witness ?? null) };
    },
  };
}

/**
 * Checks that no VM ran twice. `intervals` returns when each copy ran, as recorded by the guests.
 */
function ownership<I, O>(
  intervals: (run: Run<I, O>) => readonly RunInterval[],
): Checker<Run<I, O>> {
  return {
    name: 'ownership',
    audit: (run) => {
      const { witness } = checkOwnership(intervals(run));
      return witness === undefined ? null : { message: witness.reason, details: witness };
    },
  };
}

/** A custom rule. `check` runs after every event and at the end, and returns the violation or null. */
function invariant<I, O>(
  name: string,
  check: (run: Run<I, O>) => string | null,
): Checker<Run<I, O>> {
  const finding = (run: Run<I, O>): { message: string } | null => {
    const message = check(run);
    return message === null ? null : { message };
  };
  return { name, onEvent: finding, audit: finding };
}

/** The built-in checkers, for a scenario's `checkers`. */
export const checkers: {
  readonly linearizability: typeof linearizability;
  readonly ownership: typeof ownership;
  readonly invariant: typeof invariant;
} = { linearizability, ownership, invariant };
