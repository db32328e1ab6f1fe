/**
 * Work that serves many callers must not run in the async context of whichever came first. Loggers
 * and tracers would then file one request's work under another.
 */
import { AsyncResource } from 'node:async_hooks';

/** Made as the module loads, before any request. */
const NO_CONTEXT = new AsyncResource('dwcp');

export function withoutCallersContext<T>(run: () => T): T {
  return NO_CONTEXT.runInAsyncScope(run);
}
