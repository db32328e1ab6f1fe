/** The timers of one of the embedder's actors. A cancelled or replaced timer is never delivered. */
import { z } from 'zod';
import {
  QUEUE_BOUNDS_TEXT,
  QUEUE_BYTES_MAX,
  QUEUE_LENGTH_MAX,
} from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { validateInput } from '../../../util/input/validate.ts';
import { encode } from './codec.ts';
import type { AnyActorType } from './define.ts';
import type { Scheduler } from './scheduler.ts';

export interface ActorTimer {
  readonly id: string;
  /** Null once the timer has ended, because it may wait in a mailbox for long after that. */
  payload: Uint8Array | null;
}

const timerIdSchema = z.string('text of at most 1024 characters').max(1024);
const delaySchema = z.number('a finite number of milliseconds');

export class ActorTimers {
  readonly #actorType: AnyActorType;
  readonly #scheduler: Scheduler;
  readonly #onDue: (timer: ActorTimer) => void;
  readonly #timers = new Map<string, ActorTimer>();
  #payloadBytes = 0;

  constructor(type: AnyActorType, scheduler: Scheduler, onDue: (timer: ActorTimer) => void) {
    this.#actorType = type;
    this.#scheduler = scheduler;
    this.#onDue = onDue;
  }

  set(id: string, delayMs: number, message: unknown): void {
    validateInput(timerIdSchema, 'the id of a timer', id);
    // As with setTimeout, a time that has passed means soon.
    const delayUs = Math.ceil(
      Math.max(1, validateInput(delaySchema, 'the delay of a timer', delayMs)) * 1000,
    );
    const timer = {
      id,
      payload: encode(this.#actorType.message, message, 'the message of a timer'),
    };
    this.cancel(id);
    const bytes = this.#payloadBytes + timer.payload.length;
    if (this.#timers.size >= QUEUE_LENGTH_MAX || bytes > QUEUE_BYTES_MAX)
      throw this.#tooManyTimersError();
    this.#timers.set(id, timer);
    this.#payloadBytes = bytes;
    this.#scheduler.setTimer(this.#schedulerTimerIdOf(id), delayUs, () => this.#onDue(timer));
  }

  cancel(id: string): void {
    const timer = this.#timers.get(id);
    if (timer === undefined) return;
    this.#timers.delete(id);
    this.#payloadBytes -= timer.payload?.length ?? 0;
    timer.payload = null;
    this.#scheduler.cancelTimer(this.#schedulerTimerIdOf(id));
  }

  cancelAll(): void {
    for (const id of this.#timers.keys()) this.cancel(id);
  }

  /** Ends a timer that is due. Returns null if it has been cancelled or replaced meanwhile. */
  take({ id, payload }: ActorTimer): Uint8Array | null {
    if (payload !== null) this.cancel(id);
    return payload;
  }

  #schedulerTimerIdOf(id: string): string {
    return `timer\n${this.#actorType.name}\n${id}`;
  }

  #tooManyTimersError(): DwcpError {
    const what = `actor "${this.#actorType.name}" has too many timers (${QUEUE_BOUNDS_TEXT})`;
    return new DwcpError('ERR_DWCP_LIMIT', what, {
      hint: 'Reuse the ids of timers, or cancel those that are no longer needed.',
      isRetryable: false,
    });
  }
}
