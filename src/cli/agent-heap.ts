/**
 * Keeps garbage collections out of migrations, where one can add 20 ms to the downtime. This affects
 * the whole process, so only `dwcp agent` does it, and the library does not.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** Call this after the imports: a changed flag makes Node compile its own modules without their cache. */
export function prepareAgentHeap(): void {
  // By default, V8 collects a mostly idle heap in full after 8 MiB of growth, which is less than one
  // migration allocates.
  setFlagsFromString('--heap-growing-percent=100');
  // The imports leave the young generation full of live objects, and the old one near its limit. The
  // first migration would otherwise pay for both.
  setFlagsFromString('--expose-gc');
  runInNewContext('gc()');
  setFlagsFromString('--no-expose-gc');
}
