/** Completes the goal of an evacuation or a restore with what the cluster knows. */
import type { DiskPolicy } from '../../ports/guest-description.ts';
import type { DrainOptions, PlanGoal } from '../../ports/placement.ts';

/** An option that was given wins over the drain's, which wins over the setting `drain.disks`. */
export function completeGoal(goal: PlanGoal, lastDrain: DrainOptions, disks: DiskPolicy): PlanGoal {
  if (goal.type !== 'evacuate' && goal.type !== 'restore') return goal;
  return withDefaults(goal, {
    ...(disks !== 'shared' && { disks }),
    ...(goal.type === 'restore' && lastDrain),
  });
}

export function withDefaults<T extends DrainOptions>(options: T, defaults: DrainOptions): T {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  return { ...defaults, ...Object.fromEntries(given) } as T;
}
