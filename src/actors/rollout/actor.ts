/**
 * The actor that reviews each feature flag's gradual roll-out once a second, using `RolloutCore`.
 */

import { FEATURE_FLAGS, type Flag } from '../../ports/rollout.ts';
import { RolloutCore } from '../../protocols/rollout/core.ts';
import { trustsPeers } from '../../protocols/vms/procedure.ts';
import { firstAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { ProtocolDependencies } from '../protocols.ts';
import type { PeerEvent } from '../router.ts';
import type { MigrationObserved } from '../view/migration-flag-tracker.ts';
import type { Rollouts } from './rollouts.ts';

/**
 * A `MigrationObserved` message reports a finished migration. If the mailbox is full it is dropped, and that
 * migration is simply missing from the roll-out's statistics.
 */
export type RolloutMessage = PeerEvent | MigrationObserved | { readonly type: 'poll' };

const ROLLOUT_REVIEW_INTERVAL_US = 1_000_000;

export function rolloutActor(
  rollouts: Rollouts,
  { self, ownership, log }: ProtocolDependencies,
): SpawnOptions<RolloutCore, RolloutMessage> {
  const review = (core: RolloutCore, flag: Flag, nowUs: number): void => {
    const rollout = rollouts.getWithMigrationResults(flag);
    const revision = rollouts.document(flag)?.revision ?? 0;
    // Under PBFT, roll-outs do not advance automatically: a faulty host could fake any measurement.
    const isDecidingHost =
      rollout !== null && ownership.group().leader === self && trustsPeers(ownership);
    for (const effect of core.step({
      flag,
      revision,
      rollout,
      isDecidingHost,
      nowUs,
    })) {
      // If the log rejects the decision, the next review makes it again.
      if (effect.type === 'propose') rollouts.put(flag, effect.rollout, () => {});
      else log({ audit: 'rollout', flag, ...rollout?.decisions.at(-1) }, 'a roll-out changed');
    }
  };
  const reviewFlags = (core: RolloutCore, context: ActorContext<RolloutMessage>): RolloutCore => {
    for (const flag of FEATURE_FLAGS) review(core, flag, context.nowUs());
    context.setTimer('poll', firstAlignedTickUs(context.nowUs(), ROLLOUT_REVIEW_INTERVAL_US), {
      type: 'poll',
    });
    return core;
  };
  return {
    name: 'rollout',
    mailboxLimit: 4096,
    initialState: (context) => reviewFlags(new RolloutCore(self), context),
    behavior: (core, message, context) => {
      if (message.type === 'moved' && trustsPeers(ownership))
        context.effect(() => rollouts.recordMigrationResult(message));
      return message.type === 'poll' ? reviewFlags(core, context) : core;
    },
  };
}
