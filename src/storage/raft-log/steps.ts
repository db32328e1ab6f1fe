import type { Completion } from '../../util/errors.ts';
import { inTurn } from '../../util/in-turn.ts';

/** A disk operation. The next step starts only after this step has succeeded. */
export type Step = (next: Completion<void>) => void;

export function steps(all: readonly Step[], done: Completion<void>): void {
  inTurn(
    all,
    (step: Step, next: Completion<void>) => step(next),
    (outcome) => done(outcome.ok ? { ok: true, value: undefined } : outcome),
  );
}
