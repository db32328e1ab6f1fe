/**
 * One host's part in roll-outs. A decision goes to every linked peer at once. Moves are gossiped: each second to the leader
 * and to one more peer, which also makes up for lost messages. The group's leader judges the steps.
 */
import type { Flag } from '../../ports/rollout.ts';
import type { DwcpError } from '../../util/errors.ts';
import { type GivenOrder, obey } from './orders.ts';
import {
  atStep,
  decided,
  isLater,
  isOpen,
  merge,
  type Rollout,
  type SeenMove,
  withMoves,
} from './rollout.ts';
import { judge } from './verdict.ts';

const GOSSIP_EVERY_US = 1_000_000;

export type RolloutInput =
  | ({ readonly type: 'order' } & GivenOrder)
  /** From a peer, or from this host's disk. */
  | { readonly type: 'heard'; readonly rollout: Rollout }
  | { readonly type: 'moved'; readonly flag: Flag; readonly move: SeenMove }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  | { readonly type: 'timer'; readonly leader: string | null };

/** An order has exactly one `store` or one `refuse`. */
export type RolloutEffect =
  | { readonly type: 'store' | 'audit'; readonly rollout: Rollout }
  | { readonly type: 'send'; readonly peer: string; readonly rollout: Rollout }
  | { readonly type: 'setTimer'; readonly atUs: number }
  | { readonly type: 'refuse'; readonly error: DwcpError };

interface Known {
  readonly rollout: Rollout;
  /** When this host heard of the last decision. Hosts share no clock, so a restart makes a soak longer, never shorter. */
  readonly sinceUs: number;
}

export class RolloutCore {
  readonly #self: string;
  readonly #known = new Map<Flag, Known>();
  readonly #linked = new Set<string>();
  #rounds = 0;

  constructor(self: string) {
    this.#self = self;
  }

  /** Null where no roll-out decides the flag. */
  rolloutOf(flag: Flag): Rollout | null {
    const rollout = this.#known.get(flag)?.rollout;
    return rollout === undefined || rollout.phase === 'cleared' ? null : rollout;
  }

  step(input: RolloutInput & { readonly nowUs: number }): readonly RolloutEffect[] {
    const { nowUs } = input;
    switch (input.type) {
      case 'order': {
        const next = obey(this.#known.get(input.order.flag)?.rollout, input, this.#self);
        return next.ok ? this.#learn(next.value, nowUs) : [{ type: 'refuse', error: next.error }];
      }
      case 'heard':
        return this.#learn(input.rollout, nowUs);
      case 'moved': {
        const known = this.rolloutOf(input.flag);
        if (known === null || !isOpen(known)) return [];
        const rollout = withMoves(known, [input.move]);
        return [...this.#learn(rollout, nowUs), { type: 'store', rollout }];
      }
      case 'linkUp':
        this.#linked.add(input.peer);
        return this.#tellAll(input.peer);
      case 'linkDown':
        this.#linked.delete(input.peer);
        return [];
      case 'timer':
        return [
          ...(input.leader === this.#self ? this.#judgeAll(nowUs) : []),
          ...this.#gossip(input.leader),
          { type: 'setTimer', atUs: nowUs + GOSSIP_EVERY_US },
        ];
    }
  }

  /** Moves of other hosts are not worth a write: each host stores after its own. */
  #learn(rollout: Rollout, nowUs: number): readonly RolloutEffect[] {
    const known = this.#known.get(rollout.flag);
    if (known !== undefined && !isLater(rollout, known.rollout)) {
      this.#known.set(rollout.flag, { ...known, rollout: merge(known.rollout, rollout) });
      return [];
    }
    this.#known.set(rollout.flag, { rollout, sinceUs: nowUs });
    return [
      { type: 'store', rollout },
      { type: 'audit', rollout },
      ...[...this.#linked].map((peer) => ({ type: 'send', peer, rollout }) as const),
      { type: 'setTimer', atUs: nowUs + GOSSIP_EVERY_US },
    ];
  }

  #judgeAll(nowUs: number): readonly RolloutEffect[] {
    return [...this.#known.values()].flatMap((known) => {
      const next = this.#judge(known, nowUs);
      return next === null ? [] : this.#learn(next, nowUs);
    });
  }

  /** A pause holds a roll-out back from going on, and not from going back. */
  #judge({ rollout, sinceUs }: Known, nowUs: number): Rollout | null {
    if (!isOpen(rollout)) return null;
    const { outcome, isUrgent, reason } = judge(rollout.moves, rollout.terms);
    const isDue = rollout.phase === 'soaking' && nowUs - sinceUs >= rollout.terms.soakMs * 1000;
    if (!isDue && !isUrgent) return null;
    if (outcome === 'good') return atStep(rollout, rollout.step + 1, this.#self, reason);
    return decided(rollout, outcome === 'bad' ? 'rolledBack' : 'paused', this.#self, reason);
  }

  #gossip(leader: string | null): readonly RolloutEffect[] {
    this.#rounds += 1;
    const isJudged = [...this.#known.values()].some(({ rollout }) => isOpen(rollout));
    return [...this.#linked]
      .filter(
        (peer, at) => at === this.#rounds % this.#linked.size || (isJudged && peer === leader),
      )
      .flatMap((peer) => this.#tellAll(peer));
  }

  #tellAll(peer: string): readonly RolloutEffect[] {
    return [...this.#known.values()].map(({ rollout }) => ({ type: 'send', peer, rollout }));
  }
}
