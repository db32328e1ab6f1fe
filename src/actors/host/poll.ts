import { nextAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { ActorContext } from './system.ts';

/** Sends the actor a `poll` at the next aligned tick, so that an idle agent's actors wake together. */
export function schedulePoll(
  context: Pick<ActorContext<{ readonly type: 'poll' }>, 'nowUs' | 'setTimer'>,
  intervalUs: number,
): void {
  context.setTimer('poll', nextAlignedTickUs(context.nowUs(), intervalUs), { type: 'poll' });
}
