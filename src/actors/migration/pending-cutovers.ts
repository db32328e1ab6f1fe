/** What the source's actor keeps and tells the node about a held migration. */
import type { SourceStateMachine } from '../../protocols/migration/source.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';

/** `copying`: the migration can still be cancelled. `aborting`: it will never commit. */
export type HeldMigrationStage = 'copying' | 'aborting';

/** Null for a migration that was never held, or that may have committed. */
export function holdStageOf({
  hold,
  phase,
  isPastNoReturn,
}: SourceStateMachine): HeldMigrationStage | null {
  if (hold === null || isPastNoReturn) return null;
  return phase === 'aborting' ? 'aborting' : 'copying';
}

/** The requests to cut over that wait for the checks. They all get the same answer. */
export class PendingCutovers {
  readonly #callbacks: Completion<void>[] = [];

  add(done: Completion<void>): void {
    this.#callbacks.push(done);
  }

  answer(outcome: Outcome<void>, context: Pick<ActorContext<unknown>, 'effect'>): void {
    for (const done of this.#callbacks.splice(0)) context.effect(() => done(outcome));
  }
}
