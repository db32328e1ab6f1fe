/**
 * Stores the gradual roll-outs of feature flags in the replicated log. Each flag has one document,
 * to which the result of a finished migration is added as a note until the roll-out's next
 * decision.
 */
import type { Flag } from '../../ports/rollout.ts';
import { isOpen, type Rollout, withMoves } from '../../protocols/rollout/rollout.ts';
import { Shelf, type ShelfParts } from '../consensus/shelf.ts';
import type { Moved } from '../view/flag-choices.ts';
import { ROLLOUTS, readMove } from './forms.ts';

export class Rollouts extends Shelf<Rollout> {
  constructor(parts: ShelfParts) {
    super(parts, ROLLOUTS);
  }

  withEvidence(flag: Flag): Rollout | null {
    const rollout = this.get(flag);
    const noted = this.document(flag)?.notes.flatMap((note) => readMove(note) ?? []);
    return rollout && withMoves(rollout, noted ?? []);
  }

  /**
   * Writes a finished migration's result to the replicated log, if the flag's roll-out is open and
   * still needs such results. A failed write is ignored: it only means one result fewer.
   */
  witness({ flag, move }: Moved): void {
    const rollout = this.withEvidence(flag);
    if (rollout === null || !isOpen(rollout)) return;
    const isSampled = withMoves(rollout, [move]).moves.includes(move);
    if (isSampled) this.annotate(flag, JSON.stringify(move), () => {});
  }
}
