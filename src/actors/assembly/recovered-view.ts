/**
 * The view of a node that takes over from an earlier agent. Its actors list what they recovered only
 * in their first turns, and a program that looked before then would take its VMs for gone.
 */
import type { Clock } from '../../ports/clock.ts';
import { migrationIdOfAttempt } from '../ids.ts';
import type { RecoveredNodeState } from '../node/recovery.ts';
import { NodeView } from '../view/view.ts';

const POLL_INTERVAL_US = 1_000;
/** The wait needs a bound, because a recovered VM that ends at once is never listed. */
const VM_LISTING_POLLS_MAX = 200;

export function recoveredView({
  unresponsive,
  guests,
  incoming,
  arrivals,
  frozenMigrations,
}: RecoveredNodeState): NodeView {
  const view = new NodeView();
  for (const { reference } of unresponsive) view.setUnresponsive(reference.name, reference.pid);
  const migrations = [
    ...incoming.map(({ record }) => record.parameters),
    ...[...arrivals, ...frozenMigrations].map(({ record }) => record),
  ];
  view.hasListedRecoveredVms = () =>
    guests.every(({ guest }) => view.guests.has(guest.reference.name)) &&
    migrations.every(({ migrationId }) => view.migrations.has(migrationIdOfAttempt(migrationId)));
  return view;
}

/** Calls `done` once the view lists what was recovered, and inside this call if it does already. */
export function whenRecoveredVmsListed(
  view: NodeView,
  clock: Clock,
  done: () => void,
  polls: number = 0,
): void {
  if (view.hasListedRecoveredVms() || polls === VM_LISTING_POLLS_MAX) return done();
  clock.setTimer(clock.nowUs() + POLL_INTERVAL_US, () =>
    whenRecoveredVmsListed(view, clock, done, polls + 1),
  );
}
