/** One definition of each function of `node:fs` serves its synchronous, callback and promise form. */
import { type Call, Errno, systemError } from './errors.ts';

/**
 * Checks its arguments, and then yields the name of each system call before it makes that call.
 * Time may pass there, or the host may crash.
 */
export type Operation<T = void> = Generator<string, T, void>;

export function* systemCall<T>(call: Call, work: () => T): Operation<T> {
  yield call.syscall;
  try {
    return work();
  } catch (error) {
    throw error instanceof Errno ? systemError(error.code, call) : error;
  }
}

/** Runs the rest of an operation without letting time pass. */
export function finish<T>(operation: Operation<T>): T {
  for (;;) {
    const step = operation.next();
    if (step.done) return step.value;
  }
}
