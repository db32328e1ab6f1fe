/**
 * One side of a migration, incoming or outgoing. `MigrationSideDetacher` remembers it in order to
 * call `detach` when the node stops, because its sockets and mappings would otherwise keep the
 * process alive.
 */
import type { Completion } from '../../util/errors.ts';

interface Detachable {
  detach(): void;
}

export class MigrationSideDetacher {
  #sideToDetach: Detachable | null;
  #isDetached = false;

  /** `recoveredGuest` is the VM that the session took over after an agent restart. */
  constructor(recoveredGuest: Detachable | null = null) {
    this.#sideToDetach = recoveredGuest;
  }

  /**
   * Wraps the callback `done` so that the newly opened migration is remembered for `detach`. If the
   * node has already stopped, the migration is detached at once and `done` is not called.
   */
  opening<E extends Detachable>(done: Completion<E>): Completion<E> {
    return (outcome) => {
      if (outcome.ok) this.#sideToDetach = outcome.value;
      if (this.#isDetached) this.detach();
      else done(outcome);
    };
  }

  detach(): void {
    this.#isDetached = true;
    this.#sideToDetach?.detach();
    this.#sideToDetach = null;
  }
}
