/** Requires that a condition is reached within a deadline. */
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { SECOND_US } from '../site/site.ts';

/** Returns null on success, and otherwise the obstacle. */
export type Attempt = () => Script<string | null>;

/**
 * Repeats the attempt until it succeeds. After `seconds` without faults, its obstacle is reported as a violation
 * of `checker`.
 */
export function* demand(op: Operator, checker: string, seconds: number, attempt: Attempt): Script {
  const { world } = op.site;
  let endUs = world.nowUs + seconds * SECOND_US;
  for (let obstacle = yield* attempt(); obstacle !== null; obstacle = yield* attempt()) {
    if (!op.site.isCalm) endUs = world.nowUs + seconds * SECOND_US;
    if (world.nowUs >= endUs) world.violate(checker, `${obstacle} (after ${seconds} calm seconds)`);
    yield* op.sleep(0.5);
  }
}

/** An attempt that only checks a condition. */
export function holds(op: Operator, check: () => string | null): Attempt {
  return function* () {
    yield* op.sleep(0);
    return check();
  };
}
