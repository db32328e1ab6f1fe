import { type Completion, succeeded } from './errors.ts';

/**
 * Calls `ask` for each item in sequence, and completes with all results or the first failure. If
 * there are no items, `done` is called synchronously.
 */
export function inTurn<T, R>(
  items: Iterable<T>,
  ask: (item: T, done: Completion<R>) => void,
  done: Completion<readonly R[]>,
): void {
  const rest = items[Symbol.iterator]();
  const answers: R[] = [];
  const next = (): void => {
    const item = rest.next();
    if (item.done === true) return done(succeeded(answers));
    ask(item.value, (outcome) => {
      if (!outcome.ok) return done(outcome);
      answers.push(outcome.value);
      next();
    });
  };
  next();
}
