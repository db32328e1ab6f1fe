/** Runs one scripted story in the scenario `operations`, without faults or clients. */
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

export interface StoryOptions {
  readonly features: readonly Feature[];
  /** How long the story may take before the scenario's final checks begin. Default 60. */
  readonly durationSec?: number;
  readonly seed?: number;
  readonly hosts?: number;
}

/**
 * Returns the run's violation as `checker: message`, or null. A story can end the run early with
 * `world.violate('story', result)`.
 */
export function playStory(
  { features, durationSec = 60, seed = 1, hosts = 3 }: StoryOptions,
  story: (op: Operator) => Script,
): string | null {
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, story(new Operator(site, 'test')), () => {});
  const { violation } = simulate(operationsScenario({ features, onRun }), {
    seed,
    hosts,
    plan: calmPlan,
    workload: { clients: 0 },
    timing: { chaosUs: durationSec * SECOND_US },
  });
  return violation && `${violation.checker}: ${violation.message}`;
}

/** Waits until the site's VMs run. From then on, only the story's own faults strike. */
export function* untilVmsRun(op: Operator): Script {
  while (op.site.isCalm) yield* op.sleep(0.2);
  op.site.isCalm = true;
  yield* op.sleep(1.5);
}
