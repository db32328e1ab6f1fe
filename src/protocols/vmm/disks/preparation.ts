/**
 * Prepares the destination of a migration with disks: reserves an image for each disk, opens the
 * images, starts the destination QEMU on them, and begins to receive. After a failure it undoes
 * those steps and leaves nothing behind.
 */
import { type DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import type { Machine } from '../machine.ts';

type Phase =
  | 'new'
  | 'sampling'
  | 'claiming'
  | 'opening'
  | 'launching'
  | 'connecting'
  | 'ready'
  | 'closing'
  | 'discarding'
  | 'unclaiming'
  | 'refused';

const TRANSITIONS: Transitions<Phase> = {
  new: ['sampling'],
  sampling: ['claiming', 'closing'],
  claiming: ['opening', 'launching', 'closing'],
  opening: ['opening', 'launching', 'closing'],
  launching: ['connecting', 'closing'],
  connecting: ['ready', 'closing'],
  ready: [],
  closing: ['discarding'],
  discarding: ['unclaiming'],
  unclaiming: ['refused'],
  refused: [],
};

/** The outcome of the previous effect. The first input is a success. */
export type PreparationInput = Outcome<unknown>;

export type PreparationEffect =
  /**
   * `claim` chooses the destination images and reserves them in one step, so that no other
   * migration can take the same image in between.
   */
  | { readonly type: 'sample' | 'claim' | 'launch' | 'connect' }
  | { readonly type: 'open'; readonly disk: number }
  /**
   * The rollback steps: close the images, kill the destination QEMU, and release the images'
   * reservations. Each may have nothing to undo.
   */
  | { readonly type: 'close' | 'discard' | 'unclaim' }
  | { readonly type: 'finish'; readonly outcome: Outcome<void> };

export class DiskPreparation implements Machine<PreparationInput, PreparationEffect> {
  readonly #phases = new PhaseMachine<Phase>('the preparation of disks', TRANSITIONS, 'new');
  readonly #diskCount: number;
  #openedCount = 0;
  #error: DwcpError | null = null;

  constructor(diskCount: number) {
    this.#diskCount = diskCount;
  }

  step(outcome: PreparationInput): readonly PreparationEffect[] {
    if (this.#error !== null) return this.#nextRollbackStep(this.#error);
    if (!outcome.ok) {
      this.#error = outcome.error;
      return this.#enter('closing', { type: 'close' });
    }
    switch (this.#phases.current) {
      case 'new':
        return this.#enter('sampling', { type: 'sample' });
      case 'sampling':
        return this.#enter('claiming', { type: 'claim' });
      case 'claiming':
      case 'opening':
        if (this.#openedCount === this.#diskCount)
          return this.#enter('launching', { type: 'launch' });
        this.#openedCount += 1;
        return this.#enter('opening', { type: 'open', disk: this.#openedCount - 1 });
      case 'launching':
        return this.#enter('connecting', { type: 'connect' });
      default:
        return this.#enter('ready', { type: 'finish', outcome: succeeded(undefined) });
    }
  }

  /**
   * Runs the next rollback step. The order is: close the destination images, kill the destination
   * QEMU, then release the images' reservations. A failed step does not stop the rest.
   */
  #nextRollbackStep(error: DwcpError): readonly PreparationEffect[] {
    if (this.#phases.is('closing')) return this.#enter('discarding', { type: 'discard' });
    if (this.#phases.is('discarding')) return this.#enter('unclaiming', { type: 'unclaim' });
    return this.#enter('refused', { type: 'finish', outcome: failed(error) });
  }

  #enter(phase: Phase, effect: PreparationEffect): readonly PreparationEffect[] {
    this.#phases.enter(phase);
    return [effect];
  }
}
