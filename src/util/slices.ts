/** Runs long computations in short slices, so that heartbeats pass in between. */
import { type Steps, sleep } from './steps.ts';

/** A computation that yields wherever it may be interrupted. */
export type InterruptibleWork<T> = Generator<void, T, void>;

type Clock = Parameters<typeof sleep>[0];

const TIME_SLICE_US = 5_000;

/** Advances the work for one slice of time. */
export function runSlice<T>(
  clock: Pick<Clock, 'nowUs'>,
  work: InterruptibleWork<T>,
): IteratorResult<void, T> {
  const endUs = clock.nowUs() + TIME_SLICE_US;
  for (;;) {
    const step = work.next();
    if (step.done || clock.nowUs() >= endUs) return step;
  }
}

/** Work that fits into one slice makes no call, and so completes at once. */
export function* runInSlices<T>(clock: Clock, work: InterruptibleWork<T>): Steps<T> {
  for (;;) {
    const step = runSlice(clock, work);
    if (step.done) return step.value;
    yield* sleep(clock, 0);
  }
}

/** For a caller that needs the result before anything else can happen. */
export function runToCompletion<T>(work: InterruptibleWork<T>): T {
  for (;;) {
    const step = work.next();
    if (step.done) return step.value;
  }
}

/** Maps the items, with a chance to pause after each. */
export function* mapInterruptibly<T, R>(
  items: Iterable<T>,
  map: (item: T) => R,
): InterruptibleWork<R[]> {
  const results: R[] = [];
  for (const item of items) {
    results.push(map(item));
    yield;
  }
  return results;
}
