/** What the models of a clock, a disk and a network see of the world and its hosts. */
import type { LabelledStream } from '../world/decisions.ts';
import type { EventOwner, SimEvent } from '../world/event-queue.ts';

/** A `World`'s time and event queue. */
export interface Scheduler {
  readonly nowUs: number;
  schedule(
    atUs: number,
    kind: string,
    actor: string,
    data: unknown,
    run: SimEvent['run'],
    owner?: EventOwner,
    incarnation?: number,
    context?: unknown,
  ): SimEvent;
}

/** A `SimHost`, without the models that it contains. */
export interface ModelledHost extends EventOwner {
  readonly index: number;
  readonly name: string;
  readonly up: boolean;
  readonly world: Scheduler;
  random(label: string): LabelledStream;
  after(
    delayUs: number,
    kind: string,
    run: SimEvent['run'],
    data?: unknown,
    context?: unknown,
  ): SimEvent;
  receive(name: string, message: unknown, from: string): void;
}
