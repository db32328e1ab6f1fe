/** The steps of a move at which an agent can be made to stop: those at which the kill tests kill. */
import { scenarios } from '../integration/faults/scenarios.ts';

export interface Step {
  /** Whose agent reaches it. */
  readonly side: 'source' | 'destination';
  readonly step: string;
  /** From the step to the stop, for the middle of a long step. */
  readonly delayMs: number;
}

export function stepsOfMove(): readonly Step[] {
  const steps = new Map<string, Step>();
  // A kill test may wait for a step of the other side.
  for (const { victim, seenBy: side = victim, step, delayMs } of scenarios) {
    const key = `${side} ${step}`;
    if (!steps.has(key)) steps.set(key, { side, step, delayMs });
  }
  return [...steps.values()];
}
