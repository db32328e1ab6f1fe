import type { AnyScenario } from '../../../sim/campaign/registry.ts';
import { configure, type Replay, recordReplay, recordTimeline } from '../../../sim/tools.ts';
import type { Timeline } from '../../../sim/viewer/timeline.ts';

function shortRun(scenario: AnyScenario, seed: number): Replay {
  const size = { timing: { chaosUs: 2_000_000 }, workload: { operations: 20 } };
  const configuration = configure(scenario, { seed, ...size });
  return recordReplay(scenario, { seed, configuration }, { scenario: scenario.name, commit: '' });
}

export function timelineOf(
  scenario: AnyScenario,
  seed: number,
  eventsMax: number = 100_000,
): Timeline {
  return recordTimeline(scenario, shortRun(scenario, seed), { command: 'dwcp again', eventsMax });
}
