/** Proposes a plan, runs it and follows it to its end, as `dwcp evacuate` does. */
import type { Plan, PlanGoal } from '../../../src/ports/placement.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';

const POLLS_MAX = 400;

export function* anyPlan(op: Operator, vm: string): Script {
  const subject = op.hostOf(vm) ?? op.pick(op.site.world.hosts);
  const at = op.chance(50) ? subject : op.pick(op.agents);
  if (at === undefined || subject === undefined) return;
  const other: PlanGoal = op.chance(50)
    ? { type: 'place', subject: vm }
    : { type: 'rebalance', subject: '' };
  yield* runPlan(op, at, op.chance(75) ? { type: 'evacuate', subject: subject.name } : other);
}

/** Returns the plan as it ended. Null when it did not begin, or was lost from sight. */
export function* runPlan(op: Operator, at: SimHost, goal: PlanGoal): Script<Plan | null> {
  const proposed = yield* op.run(at, { type: 'proposePlan', goal });
  if (!proposed.ok) return null;
  const planId = proposed.value.id;
  const isWayward = !op.site.isCalm;
  // The cluster may change between the proposal and the run.
  if (isWayward && op.chance(30)) yield* op.sleep(0, 4);
  if (!(yield* op.run(at, { type: 'runPlan', planId })).ok) return null;
  if (isWayward && op.chance(20)) yield* op.run(at, { type: 'stopPlan', planId });
  for (let polls = 0; polls < POLLS_MAX; polls += 1) {
    const plan = op.plans(at).find(({ id }) => id === planId);
    if (plan?.state === 'ended') {
      op.site.journal.record('planEnded', at, { plan });
      return plan;
    }
    if (plan?.isHolding && op.chance(20)) {
      yield* op.run(at, { type: op.chance(80) ? 'cutoverPlan' : 'stopPlan', planId });
    }
    yield* op.sleep(0.2);
  }
  return null;
}
