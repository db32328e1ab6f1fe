/** Judges what the embedder's functions return and throw. */
import { isGeneratorObject } from 'node:util/types';
import { isObservable } from 'rxjs';
import { DwcpError, isAbortError } from '../../src/util/errors.ts';

const CAUSES_MAX = 8;

/** These do nothing until they are used, so the run would pass without the embedder's code. */
export function rejectLazyResult(who: 'agent' | 'operator' | 'invariant', result: unknown): void {
  if (typeof result !== 'function' && !isGeneratorObject(result) && !isObservable(result)) return;
  const what = `the ${who} returned a function, a generator or an Observable, which nothing runs`;
  throw new DwcpError('ERR_DWCP_USAGE', `${what}: call, iterate or subscribe to it in the ${who}`);
}

export function isAbort(error: unknown): boolean {
  if (error instanceof DwcpError) return error.code === 'ERR_DWCP_CANCELLED';
  return isAbortError(error);
}

/** True for the errors that a node's stop causes, also inside an error that wraps them. */
export function isCausedByStop(error: unknown, depth: number = 0): boolean {
  if (!(error instanceof Error) || depth === CAUSES_MAX) return false;
  if (error instanceof DwcpError && error.code === 'ERR_DWCP_CLOSED') return true;
  // rxjs throws an `EmptyError` at whoever waits for a value of an observable that completes.
  if (isAbort(error) || error.name === 'EmptyError') return true;
  const inner: readonly unknown[] = error instanceof AggregateError ? error.errors : [error.cause];
  return inner.some((each) => isCausedByStop(each, depth + 1));
}
