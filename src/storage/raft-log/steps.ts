import type { Completion } from '../../util/errors.ts';
import { callEach, runStepsWithoutClock } from '../../util/steps.ts';

/** A disk operation. The next step starts only after this step has succeeded. */
export type Step = (next: Completion<void>) => void;

export function runInSequence(all: readonly Step[], done: Completion<void>): void {
  runStepsWithoutClock(
    callEach(all, (step, next) => step(next)),
    done,
  );
}
