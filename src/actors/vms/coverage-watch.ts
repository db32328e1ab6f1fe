/**
 * Reports each VM of this host that should be protected, and whose lease is missing or has expired. A VM
 * that ignores a stop is not protected either, because a failover would leave it off.
 */

import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { isStopping } from '../../protocols/vms/restart/wanted.ts';
import { nextAlignedTickUs } from '../../util/aligned-ticks.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { NodeView } from '../view/view.ts';

const POLL_INTERVAL_US = 2_000_000;
/** Enough for the first renewal after a start, a migration or the agent's restart. */
const GRACE_US = 8_000_000;
/** Longer than `dwcp vm stop` waits for the guest. */
const STOP_GRACE_US = 30_000_000;

type UncoveredSinceUsByVm = ReadonlyMap<string, number>;

export function coverageWatchActor(
  { self, log, isProtectionWanted }: HostKnowledge,
  view: NodeView,
  isLeaseOverdue: (vm: string) => boolean,
): SpawnOptions<UncoveredSinceUsByVm, 'poll'> {
  const isUncovered = (vm: string): boolean =>
    isProtectionWanted(vm) &&
    log().get(vm)?.owner === self &&
    (!log().hostLeases.covers(vm) || isStopping(vm, { log }));
  const graceUsOf = (vm: string): number => (isStopping(vm, { log }) ? STOP_GRACE_US : GRACE_US);
  const poll = (before: UncoveredSinceUsByVm, context: ActorContext<'poll'>) => {
    const nowUs = context.nowUs();
    const vms = log().suspension.isActive ? [] : [...view.guests.keys()].filter(isUncovered);
    const sinceUsOf = (vm: string): number => before.get(vm) ?? nowUs;
    const overdue = new Set(vms.filter((vm) => nowUs - sinceUsOf(vm) >= graceUsOf(vm)));
    const expired = new Set([...view.guests.keys()].filter(isLeaseOverdue));
    context.effect(() => {
      view.problems.setAll('unprotected', overdue);
      view.problems.setAll('leaseExpired', expired);
    });
    context.setTimer('poll', nextAlignedTickUs(nowUs, POLL_INTERVAL_US), 'poll');
    return new Map(vms.map((vm) => [vm, sinceUsOf(vm)]));
  };
  return {
    name: 'coverage',
    mailboxLimit: 1,
    initialState: (context) => poll(new Map(), context),
    behavior: (before, _, context) => poll(before, context),
  };
}
