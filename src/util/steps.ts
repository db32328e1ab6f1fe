import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  outcomeOf,
  succeeded,
} from './errors.ts';
import { toDwcpError } from './promised.ts';

/** The part of the clock port that steps need. */
interface Clock {
  nowUs(): number;
  setTimer(atUs: number, fire: () => void): { cancel(): void };
}

export type Steps<T> = Generator<(done: Completion<unknown>) => void, T, Outcome<unknown>>;

/** The simulator's hook for steps that are made and never run. */
export interface GeneratorWatcher {
  /** The generator calls the result when it begins. */
  made(name: string): () => void;
  spareNewest(): void;
}

declare global {
  var dwcpGeneratorWatcher: GeneratorWatcher | undefined;
}

/**
 * Declares that steps which were just made wait in a queue, or run only on some paths. The simulator
 * takes any other steps that do not begin at once for a forgotten `yield*`.
 */
export function mayRunLater<T>(steps: Steps<T>): Steps<T> {
  globalThis.dwcpGeneratorWatcher?.spareNewest();
  return steps;
}

/** Makes a callback-style call, and returns its outcome (success or failure) without throwing. */
export function* tryCall<T>(operation: (done: Completion<T>) => void): Steps<Outcome<T>> {
  return (yield operation) as Outcome<T>;
}

/** Makes a callback-style call, and returns its value or throws its error. */
export function* call<T>(operation: (done: Completion<T>) => void): Steps<T> {
  const outcome = yield* tryCall(operation);
  if (!outcome.ok) throw outcome.error;
  return outcome.value;
}

/** Runs other steps, and returns their outcome without throwing. A failed assertion is rethrown. */
export function* trySteps<T>(steps: Steps<T>): Steps<Outcome<T>> {
  try {
    return succeeded(yield* steps);
  } catch (error) {
    return failed(toDwcpError(error));
  }
}

/** Makes a call at once. The returned steps wait for it, so other calls can run in between. */
export function startCall<T>(operation: (done: Completion<T>) => void): Steps<T> {
  let earlyOutcome: Outcome<T> | null = null;
  let onOutcome: Completion<T> = (outcome) => {
    earlyOutcome = outcome;
  };
  callWithThrowAsFailure(operation, (outcome) => onOutcome(outcome));
  return mayRunLater(
    call((done) => {
      if (earlyOutcome === null) onOutcome = done;
      else done(earlyOutcome);
    }),
  );
}

/** Makes one call after another, up to the first failure. */
export function* callEach<T>(
  items: Iterable<T>,
  operation: (item: T, done: Completion<void>) => void,
): Steps<void> {
  for (const item of items) yield* call<void>((done) => operation(item, done));
}

export function sleep(clock: Clock, ms: number): Steps<void> {
  return call((done) => {
    clock.setTimer(clock.nowUs() + ms * 1000, () => done(succeeded(undefined)));
  });
}

/** Polls until `isOver` holds or the time is up. The caller looks again to learn which. */
export function* sleepUntil(
  clock: Clock,
  isOver: () => boolean,
  { endUs, everyMs }: { readonly endUs: number; readonly everyMs: number },
): Steps<void> {
  while (!isOver() && clock.nowUs() < endUs) yield* sleep(clock, everyMs);
}

/** Runs the steps to their end. `done` is never called synchronously. */
export function runSteps<T>(clock: Clock, steps: Steps<T>, done: Completion<T>): void {
  let isStarting = true;
  const finish = (outcome: Outcome<T>): void => {
    if (isStarting) clock.setTimer(clock.nowUs(), () => done(outcome));
    else done(outcome);
  };
  const resume = (outcome: Outcome<unknown>): void => {
    const next = attempt(() => steps.next(outcome));
    if (!next.ok) finish(next);
    else if (next.value.done) finish(succeeded(next.value.value));
    else callWithThrowAsFailure(next.value.value, resume);
  };
  resume(succeeded(undefined));
  isStarting = false;
}

/**
 * Runs steps without a clock. Only a `DwcpError` fails them, and any other exception is rethrown.
 * Steps that make no call complete at once.
 */
export function runStepsWithoutClock<T>(steps: Steps<T>, done: Completion<T>): void {
  const resume = (outcome: Outcome<unknown>): void => {
    const next = outcomeOf(() => steps.next(outcome));
    if (!next.ok) done(next);
    else if (next.value.done) done(succeeded(next.value.value));
    else next.value.value(resume);
  };
  resume(succeeded(undefined));
}

/**
 * Runs a function that may throw, for example because the VM is gone, and returns its outcome. A
 * failed assertion is rethrown.
 */
export function attempt<T>(run: () => T): Outcome<T> {
  try {
    return succeeded(run());
  } catch (error) {
    return failed(toDwcpError(error));
  }
}

/**
 * Makes a callback-style call. If it throws before it has answered, that error is its answer:
 * callbacks have no caller to catch it, so it would end the agent.
 */
export function callWithThrowAsFailure<T>(
  operation: (done: Completion<T>) => void,
  done: Completion<T>,
): void {
  let isAnswered = false;
  let hasThrown = false;
  try {
    operation((outcome) => {
      isAnswered = true;
      if (!hasThrown) done(outcome);
    });
  } catch (error) {
    if (isAnswered) throw error;
    hasThrown = true;
    done(failed(toDwcpError(error)));
  }
}

/** The steps go on after the timeout, and their outcome is then ignored. */
export function withTimeout<T>(
  clock: Clock,
  timeoutUs: number,
  steps: Steps<T>,
  timeoutError: () => DwcpError,
  done: Completion<T>,
): void {
  let hasTimedOut = false;
  const timer = clock.setTimer(clock.nowUs() + timeoutUs, () => {
    hasTimedOut = true;
    done(failed(timeoutError()));
  });
  runSteps(clock, steps, (outcome) => {
    timer.cancel();
    if (!hasTimedOut) done(outcome);
  });
}

/** Waits for an operation whose outcome does not matter. */
export function* waitAtMost(
  clock: Clock,
  timeoutUs: number,
  operation: (done: Completion<void>) => void,
): Steps<void> {
  const timeoutError = (): DwcpError => new DwcpError('ERR_DWCP_TIMEOUT', 'no answer in time');
  yield* tryCall<void>((done) =>
    withTimeout(clock, timeoutUs, call(operation), timeoutError, done),
  );
}
