import type { QmpClient } from './qmp.ts';

/**
 * Sends each distinct query once, and repeats its answer. The parts of one inspection ask many of
 * the same questions, and so get one consistent picture sooner. Not for commands that change
 * anything, nor for a check that looks for changes.
 */
export function memoizingQmpClient(qmp: QmpClient): QmpClient {
  const answers = new Map<string, Promise<unknown>>();
  return {
    ask<T>(command: string, options: Readonly<Record<string, unknown>> = {}): Promise<T> {
      const key = JSON.stringify([command, options]);
      if (!answers.has(key)) answers.set(key, qmp.ask(command, options));
      return answers.get(key) as Promise<T>;
    },
  };
}
