/** A session's end of a move holds sockets and mappings, which would keep the process alive after its node stopped. */
import type { Completion } from '../../util/errors.ts';

interface End {
  detach?(): void;
}

export class OpenEnd {
  #end: End | null;
  #isDetached = false;

  /** `inherited` is the guest that an earlier agent left to the session. */
  constructor(inherited: End | null = null) {
    this.#end = inherited;
  }

  /** Notes the end that `done` is about to get. An end that opens after the stop is detached at once. */
  opening<E extends End>(done: Completion<E>): Completion<E> {
    return (outcome) => {
      if (outcome.ok) this.#end = outcome.value;
      if (this.#isDetached) this.detach();
      else done(outcome);
    };
  }

  detach(): void {
    this.#isDetached = true;
    this.#end?.detach?.();
    this.#end = null;
  }
}
