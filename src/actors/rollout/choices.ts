/** The flags that moves from this host began with, kept until each move ends and becomes evidence. */
import type { MigrationStatus } from '../../api.ts';
import type { Flag } from '../../ports/rollout.ts';
import type { SeenMove } from '../../protocols/rollout/rollout.ts';

/** More than can wait and run at once. A move that is refused never reports an end. */
const REMEMBERED_MAX = 2048;
const GIB = 2 ** 30;

export interface Moved {
  readonly type: 'moved';
  readonly flag: Flag;
  readonly move: SeenMove;
}

export class FlagChoices {
  /** Every flag is on in a node that speaks no roll-outs. */
  isOn: (flag: Flag) => boolean = () => true;
  readonly #chosen = new Map<string, Map<Flag, boolean>>();

  /** A call counts the move for or against the flag, so ask only where the answer matters. */
  choose(flag: Flag, migrationId: string): boolean {
    const isOn = this.isOn(flag);
    this.#chosen.set(migrationId, (this.#chosen.get(migrationId) ?? new Map()).set(flag, isOn));
    const [oldest = ''] = this.#chosen.keys();
    if (this.#chosen.size > REMEMBERED_MAX) this.#chosen.delete(oldest);
    return isOn;
  }

  /** Empty until the move has ended. A cancelled move says nothing of a flag. */
  evidenceIn({ migrationId: id, phase, receipt, totalBytes }: MigrationStatus): readonly Moved[] {
    if (receipt === null && phase !== 'failed' && phase !== 'cancelled') return [];
    const chosen = this.#chosen.get(id) ?? [];
    this.#chosen.delete(id);
    if (phase === 'cancelled') return [];
    const isSound = receipt !== null && receipt.differentPages === 0;
    const msPerGib = isSound ? Math.round((receipt.totalMs * GIB) / Math.max(1, totalBytes)) : null;
    return [...chosen].map(([flag, isOn]) => ({
      type: 'moved',
      flag,
      move: { id, isOn, msPerGib },
    }));
  }
}
