import { type Completion, succeeded } from './errors.ts';

/**
 * Calls `ask` for one item after another, and completes with all answers or the first failure.
 * Without items `done` runs inside this call.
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
