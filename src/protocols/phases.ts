/** The named phases of a state machine. A transition that the table does not list is a bug of ours. */
import { assert } from '../util/assert.ts';

/** For each phase, the phases that may follow it. */
export type Transitions<Phase extends string> = Readonly<Record<Phase, readonly Phase[]>>;

export class PhaseMachine<Phase extends string> {
  readonly #machineName: string;
  readonly #transitions: Transitions<Phase>;
  #current: Phase;

  /** `machineName` names the state machine in a failed assertion. */
  constructor(machineName: string, transitions: Transitions<Phase>, initialPhase: Phase) {
    this.#machineName = machineName;
    this.#transitions = transitions;
    this.#current = initialPhase;
  }

  get current(): Phase {
    return this.#current;
  }

  is(...phases: readonly Phase[]): boolean {
    return phases.includes(this.#current);
  }

  enter(next: Phase): void {
    const isAllowed = this.#transitions[this.#current].includes(next);
    assert(isAllowed, `${this.#machineName} may not go from ${this.#current} to ${next}`);
    this.#current = next;
  }
}
