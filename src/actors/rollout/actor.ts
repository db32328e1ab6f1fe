/**
 * The actor that reviews each feature flag's gradual roll-out once a second, using `RolloutCore`.
 */
import { FLAGS, type Flag } from '../../ports/rollout.ts';
import { RolloutCore } from '../../protocols/rollout/core.ts';
import { firstBeatUs } from '../../util/beat.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import type { Moved } from '../view/flag-choices.ts';
import type { Rollouts } from './rollouts.ts';

/**
 * A `Moved` message reports a finished migration. If the mailbox is full it is dropped, and that
 * migration is simply missing from the roll-out's statistics.
 */
export type RolloutMessage = PeerNews | Moved | { readonly type: 'look' };

const LOOK_EVERY_US = 1_000_000;

export function rolloutActor(
  rollouts: Rollouts,
  { self, ownership, log }: ProtocolParts,
): SpawnOptions<RolloutCore, RolloutMessage> {
  // Under PBFT, roll-outs do not advance automatically: a faulty host could fake any measurement.
  const trustsPeers = (): boolean => ownership.group().consensus?.engine !== 'pbft';
  const review = (core: RolloutCore, flag: Flag, nowUs: number): void => {
    const rollout = rollouts.withEvidence(flag);
    const revision = rollouts.document(flag)?.revision ?? 0;
    const isJudge = rollout !== null && ownership.group().leader === self && trustsPeers();
    for (const effect of core.step({ flag, revision, rollout, isJudge, nowUs })) {
      // If the log rejects the decision, the next review makes it again.
      if (effect.type === 'propose') rollouts.put(flag, effect.rollout, () => {});
      else log({ audit: 'rollout', flag, ...rollout?.decisions.at(-1) }, 'a roll-out changed');
    }
  };
  const look = (core: RolloutCore, context: ActorContext<RolloutMessage>): RolloutCore => {
    for (const flag of FLAGS) review(core, flag, context.nowUs());
    context.setTimer('look', firstBeatUs(context.nowUs(), LOOK_EVERY_US), { type: 'look' });
    return core;
  };
  return {
    name: 'rollout',
    mailboxLimit: 4096,
    initialState: (context) => look(new RolloutCore(self), context),
    behavior: (core, message, context) => {
      if (message.type === 'moved' && trustsPeers())
        context.effect(() => rollouts.witness(message));
      return message.type === 'look' ? look(core, context) : core;
    },
  };
}
