/**
 * The migration steps at which an agent can be paused. They are the same steps that the kill tests
 * use.
 */
import { scenarios } from '../integration/faults/scenarios.ts';

export interface Step {
  /** The side whose agent reaches the step. */
  readonly side: 'source' | 'destination';
  readonly step: string;
  /** The delay between reaching the step and pausing, for faults in the middle of a long step. */
  readonly delayMs: number;
}

export function migrationSteps(): readonly Step[] {
  const steps = new Map<string, Step>();
  // A kill test may wait for a step of the other side.
  for (const { victim, seenBy: side = victim, step, delayMs } of scenarios) {
    const key = `${side} ${step}`;
    if (!steps.has(key)) steps.set(key, { side, step, delayMs });
  }
  return [...steps.values()];
}
