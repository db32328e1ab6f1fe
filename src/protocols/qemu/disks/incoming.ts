/**
 * The destination of a migration with disks. Blocks are written to the images while the destination QEMU waits with its
 * disks inactive. The VM counts as loaded only when every image is durable and closed, because the commit follows, and
 * QEMU cannot stop dwcp's writes under a running guest.
 */

import type { Guest } from '../../../ports/hypervisor.ts';
import { type DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { protocolViolation } from '../../migration/errors.ts';
import { Phases, type Transitions } from '../../phases.ts';
import type { Machine, ProcessInput } from '../machine.ts';
import { migrationEnded } from './copy.ts';

type Phase =
  | 'new'
  | 'receiving'
  | 'loading'
  | 'loaded'
  | 'settling'
  | 'arrived'
  | 'ended'
  | 'discarding'
  | 'discarded';

const TRANSITIONS: Transitions<Phase> = {
  new: ['receiving'],
  receiving: ['loading', 'ended', 'discarding'],
  loading: ['loaded', 'ended', 'discarding'],
  loaded: ['settling', 'discarding'],
  settling: ['arrived', 'loaded'],
  arrived: ['settling', 'discarding'],
  ended: ['discarding'],
  discarding: ['discarded'],
  discarded: ['discarding'],
};

/** Whether the VM resumes or stays paused after the commit. */
export type Takeover = 'resume' | 'arrivePaused';

/** A request whose outcome comes back as `done`. */
export type IncomingTask =
  | 'survey'
  | 'flush'
  | 'closeImages'
  | 'loadMemory'
  /** A failure is harmless: without a home bitmap, a migration back compares hashes instead. */
  | 'addHomeBitmaps'
  | 'settleRecords'
  | 'discardMemory';

export type IncomingInput =
  | { readonly type: 'start' | 'cue' | 'load' | 'discard' | 'detach' | 'flushDue' }
  | { readonly type: 'arrive'; readonly takeover: Takeover }
  | { readonly type: 'transferFailed'; readonly error: DwcpError }
  | { readonly type: 'done'; readonly task: IncomingTask; readonly outcome: Outcome<unknown> };

export type IncomingEffect =
  /** A task on the images is answered when it has finished for all of them. */
  | { readonly type: 'run'; readonly task: IncomingTask }
  | { readonly type: 'scheduleFlush'; readonly afterMs: number }
  | { readonly type: 'keepForRetry' }
  /** Delegates to the incoming memory, whose result goes straight to the caller. */
  | { readonly type: 'takeOver'; readonly takeover: Takeover }
  | { readonly type: 'notArrived'; readonly outcome: Outcome<Guest> }
  | { readonly type: 'failure'; readonly error: DwcpError }
  | { readonly type: 'loaded' | 'discarded'; readonly outcome: Outcome<void> };

type Effects = readonly IncomingEffect[];

/** Regular flushes keep the last flush short, which counts as downtime. */
const SCHEDULE_FLUSH: IncomingEffect = { type: 'scheduleFlush', afterMs: 250 };

export class IncomingDisks implements Machine<IncomingInput, IncomingEffect> {
  readonly #phases = new Phases<Phase>('the destination of disks', TRANSITIONS, 'new');
  readonly #pending = new Set<IncomingTask>();
  #takeover: Takeover = 'resume';
  /**
   * The VM has taken over the images or they were discarded, so this migration must no longer write
   * their records.
   */
  #isDecided = false;
  #discardOutcome: Outcome<void> = succeeded(undefined);

  step(input: IncomingInput | ProcessInput<never>): Effects {
    switch (input.type) {
      case 'start':
        return this.#enter('receiving', [SCHEDULE_FLUSH]);
      case 'cue':
        return this.#phases.is('receiving') ? this.#run('survey') : [];
      case 'flushDue':
        return this.#phases.is('receiving') ? [SCHEDULE_FLUSH, ...this.#run('flush')] : [];
      case 'transferFailed':
        return this.#phases.is('receiving') ? [{ type: 'failure', error: input.error }] : [];
      case 'load':
        return this.#load();
      case 'arrive':
        return this.#arrive(input.takeover);
      case 'detach':
        return this.#phases.is('receiving') ? this.#enter('ended', this.#run('closeImages')) : [];
      case 'discard':
        return this.#discard();
      case 'done':
        this.#pending.delete(input.task);
        return this.#done(input.task, input.outcome);
      default:
        return [];
    }
  }

  #done(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (this.#phases.is('discarding')) return this.#discardGoesOn(task, outcome);
    switch (task) {
      case 'survey':
      case 'flush':
        return outcome.ok ? [] : this.step({ type: 'transferFailed', error: outcome.error });
      case 'settleRecords':
        if (!outcome.ok) return this.#enter('loaded', [{ type: 'notArrived', outcome }]);
        return this.#enter('arrived', [{ type: 'takeOver', takeover: this.#takeover }]);
      default:
        return this.#phases.is('loading') ? this.#loadGoesOn(task, outcome) : [];
    }
  }

  #load(): Effects {
    if (this.#phases.is('receiving')) {
      return this.#enter('loading', this.#run('loadMemory', 'closeImages'));
    }
    return this.#phases.is('loading')
      ? []
      : [{ type: 'loaded', outcome: failed(migrationEnded()) }];
  }

  #loadGoesOn(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (!outcome.ok && task !== 'addHomeBitmaps') {
      return this.#enter('ended', [{ type: 'loaded', outcome }]);
    }
    // The home bitmaps must record before the guest runs.
    if (task === 'loadMemory') return this.#run('addHomeBitmaps');
    if (this.#awaits('loadMemory', 'addHomeBitmaps', 'closeImages')) return [];
    return this.#enter('loaded', [{ type: 'loaded', outcome: succeeded(undefined) }]);
  }

  /**
   * Marks the images as `here` before the guest can write, because a later migration may overwrite
   * an `arriving` image.
   */
  #arrive(takeover: Takeover): Effects {
    if (!this.#phases.is('loaded', 'arrived')) {
      const error = protocolViolation('the VM cannot run before its disks are fully copied');
      return [{ type: 'notArrived', outcome: failed(error) }];
    }
    this.#takeover = takeover;
    this.#isDecided = true;
    return this.#enter('settling', this.#run('settleRecords'));
  }

  /** A second request shares the answer of the first. */
  #discard(): Effects {
    if (this.#phases.is('discarding')) return [];
    const cancelled: Effects = this.#phases.is('loading')
      ? [{ type: 'loaded', outcome: failed(migrationEnded()) }]
      : [];
    return this.#enter('discarding', [...this.#run('closeImages', 'discardMemory'), ...cancelled]);
  }

  /**
   * Keeps an image for a retry only after it is closed, because its record stores the time of the
   * last write.
   */
  #discardGoesOn(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (task === 'discardMemory')
      this.#discardOutcome = outcome.ok ? succeeded(undefined) : outcome;
    if (this.#awaits('closeImages', 'discardMemory')) return [];
    const keeps = !this.#isDecided && this.#discardOutcome.ok;
    this.#isDecided = true;
    const answer: IncomingEffect = { type: 'discarded', outcome: this.#discardOutcome };
    return this.#enter('discarded', keeps ? [{ type: 'keepForRetry' }, answer] : [answer]);
  }

  /** A task that is still pending is not started again. */
  #run(...tasks: readonly IncomingTask[]): Effects {
    const fresh = tasks.filter((task) => !this.#pending.has(task));
    for (const task of fresh) this.#pending.add(task);
    return fresh.map((task) => ({ type: 'run', task }));
  }

  #awaits(...tasks: readonly IncomingTask[]): boolean {
    return tasks.some((task) => this.#pending.has(task));
  }

  #enter(phase: Phase, effects: Effects): Effects {
    this.#phases.enter(phase);
    return effects;
  }
}
