/**
 * The destination of a migration that copies disks. Blocks are written to the images while the
 * destination QEMU waits with its disks inactive. The VM counts as loaded only when every image is
 * durable and closed. The guest may resume right after that, and dwcp's own writes must not reach a
 * disk that it is using.
 */

import type { Guest } from '../../../ports/hypervisor.ts';
import { type DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { protocolViolation } from '../../migration/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import type { Machine, ProcessInput } from '../machine.ts';
import { migrationEndedError } from './copy.ts';

type Phase =
  | 'new'
  | 'receiving'
  | 'loading'
  | 'loaded'
  | 'settling'
  | 'arrived'
  | 'suspending'
  | 'ended'
  | 'discarding'
  | 'cleaningUp'
  | 'discarded';

const TRANSITIONS: Transitions<Phase> = {
  new: ['receiving'],
  receiving: ['loading', 'suspending', 'ended', 'discarding'],
  loading: ['loaded', 'ended', 'discarding'],
  loaded: ['settling', 'discarding'],
  settling: ['arrived', 'loaded', 'discarding'],
  arrived: ['settling', 'discarding'],
  suspending: ['ended', 'discarding'],
  ended: ['discarding'],
  discarding: ['cleaningUp', 'discarded'],
  cleaningUp: ['discarded'],
  discarded: ['discarding'],
};

/** The answer that a caller waits for in a phase. */
const PENDING_ANSWER_BY_PHASE: Partial<Record<Phase, 'loaded' | 'suspended' | 'notArrived'>> = {
  loading: 'loaded',
  suspending: 'suspended',
  settling: 'notArrived',
};

/** Whether the VM resumes or stays paused after the commit. */
export type TakeoverMode = 'resume' | 'arrivePaused';

/**
 * An operation that the state machine asks its caller to run. The outcome comes back as the input
 * `done`.
 */
export type IncomingTask =
  | 'survey'
  | 'flush'
  | 'closeImages'
  | 'loadMemory'
  /**
   * Adds dirty bitmaps that record all writes on this host, so that a migration back sends only
   * those. A failure is harmless: a migration back then compares block hashes instead.
   */
  | 'addHomeBitmaps'
  | 'settleRecords'
  | 'suspendMemory'
  | 'discardMemory'
  /** A failure is harmless, because each image is already recorded as incomplete. */
  | 'keepOrDeleteImages';

export type IncomingInput =
  | {
      readonly type:
        | 'start'
        | 'sourceReady'
        | 'load'
        | 'suspend'
        | 'discard'
        | 'detach'
        | 'flushDue';
    }
  | { readonly type: 'arrive'; readonly takeover: TakeoverMode }
  | { readonly type: 'transferFailed'; readonly error: DwcpError }
  | { readonly type: 'done'; readonly task: IncomingTask; readonly outcome: Outcome<unknown> };

export type IncomingEffect =
  /**
   * Asks the caller to run `task`. A task on disk images is answered once, when it has finished for
   * every image.
   */
  | { readonly type: 'run'; readonly task: IncomingTask }
  | { readonly type: 'scheduleFlush'; readonly afterMs: number }
  /**
   * Resumes the VM or leaves it paused, by passing the request to the state machine that receives
   * the VM's RAM. That machine answers the caller directly.
   */
  | { readonly type: 'takeOver'; readonly takeover: TakeoverMode }
  | { readonly type: 'notArrived'; readonly outcome: Outcome<Guest> }
  | { readonly type: 'failure'; readonly error: DwcpError }
  | { readonly type: 'loaded' | 'suspended' | 'discarded'; readonly outcome: Outcome<void> };

type Effects = readonly IncomingEffect[];

/**
 * Flush the disk images regularly while receiving. This keeps the final flush short, during which
 * the VM is paused.
 */
const SCHEDULE_FLUSH: IncomingEffect = { type: 'scheduleFlush', afterMs: 250 };

export class IncomingDisks implements Machine<IncomingInput, IncomingEffect> {
  readonly #phases = new PhaseMachine<Phase>('the destination of disks', TRANSITIONS, 'new');
  readonly #pendingTasks = new Set<IncomingTask>();
  #takeoverMode: TakeoverMode = 'resume';
  /**
   * The VM has taken over the images or they were discarded, so this migration must no longer write
   * their records.
   */
  #areImageRecordsFinal = false;
  #discardOutcome: Outcome<void> = succeeded(undefined);

  step(input: IncomingInput | ProcessInput<never>): Effects {
    switch (input.type) {
      case 'start':
        return this.#enter('receiving', [SCHEDULE_FLUSH]);
      case 'sourceReady':
        return this.#phases.is('receiving') ? this.#run('survey') : [];
      case 'flushDue':
        return this.#phases.is('receiving') ? [SCHEDULE_FLUSH, ...this.#run('flush')] : [];
      case 'transferFailed':
        return this.#phases.is('receiving') ? [{ type: 'failure', error: input.error }] : [];
      case 'load':
        return this.#loadMemoryAndCloseImages();
      case 'arrive':
        return this.#handImagesToVm(input.takeover);
      case 'suspend':
        return this.#suspendMigration();
      case 'detach':
        return this.#phases.is('receiving') ? this.#enter('ended', this.#run('closeImages')) : [];
      case 'discard':
        return this.#discard();
      case 'done':
        this.#pendingTasks.delete(input.task);
        return this.#onTaskDone(input.task, input.outcome);
      default:
        return [];
    }
  }

  #onTaskDone(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (this.#phases.is('discarding')) return this.#continueDiscard(task, outcome);
    if (this.#phases.is('suspending')) return this.#continueSuspend(task, outcome);
    switch (task) {
      case 'survey':
      case 'flush':
        return outcome.ok ? [] : this.step({ type: 'transferFailed', error: outcome.error });
      case 'keepOrDeleteImages':
        return this.#finishDiscard();
      case 'settleRecords':
        if (!this.#phases.is('settling')) return [];
        if (!outcome.ok) return this.#enter('loaded', [{ type: 'notArrived', outcome }]);
        return this.#enter('arrived', [{ type: 'takeOver', takeover: this.#takeoverMode }]);
      default:
        return this.#phases.is('loading') ? this.#continueLoad(task, outcome) : [];
    }
  }

  #loadMemoryAndCloseImages(): Effects {
    if (this.#phases.is('receiving')) {
      return this.#enter('loading', this.#run('loadMemory', 'closeImages'));
    }
    return this.#phases.is('loading')
      ? []
      : [{ type: 'loaded', outcome: failed(migrationEndedError()) }];
  }

  #continueLoad(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (!outcome.ok && task !== 'addHomeBitmaps') {
      return this.#enter('ended', [{ type: 'loaded', outcome }]);
    }
    // Once QEMU has loaded the VM, add the dirty bitmaps that speed up a later migration back. They
    // must exist before the guest runs, or they would miss writes.
    if (task === 'loadMemory') return this.#run('addHomeBitmaps');
    if (this.#isAnyPending('loadMemory', 'addHomeBitmaps', 'closeImages')) return [];
    return this.#enter('loaded', [{ type: 'loaded', outcome: succeeded(undefined) }]);
  }

  /**
   * Hands the disk images over to the VM after the commit. Their records are first changed from
   * `arriving` to `here`, before the guest can write, because a later migration may overwrite an
   * image that is still marked `arriving`.
   */
  #handImagesToVm(takeoverMode: TakeoverMode): Effects {
    if (!this.#phases.is('loaded', 'arrived')) {
      const error = protocolViolation('the VM cannot run before its disks are fully copied');
      return [{ type: 'notArrived', outcome: failed(error) }];
    }
    this.#takeoverMode = takeoverMode;
    this.#areImageRecordsFinal = true;
    return this.#enter('settling', this.#run('settleRecords'));
  }

  /**
   * Stops receiving, and leaves QEMU and its RAM to the next attempt at this migration. That attempt
   * surveys the images, so their last write must be over first.
   */
  #suspendMigration(): Effects {
    if (!this.#phases.is('receiving')) {
      return [{ type: 'suspended', outcome: failed(migrationEndedError()) }];
    }
    return this.#enter('suspending', this.#run('suspendMemory', 'closeImages'));
  }

  #continueSuspend(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    // Closing cuts a survey or a flush short, which is no failure.
    if (task !== 'suspendMemory' && task !== 'closeImages') return [];
    if (!outcome.ok) return this.#enter('ended', [{ type: 'suspended', outcome }]);
    if (this.#isAnyPending('suspendMemory', 'closeImages')) return [];
    return this.#enter('ended', [{ type: 'suspended', outcome: succeeded(undefined) }]);
  }

  /**
   * Closes the disk images and kills the destination QEMU. A second request meanwhile gets the same
   * answer as the first.
   */
  #discard(): Effects {
    if (this.#phases.is('discarding', 'cleaningUp')) return [];
    const type = PENDING_ANSWER_BY_PHASE[this.#phases.current];
    const cancellationEffects: Effects = type
      ? [{ type, outcome: failed<never>(migrationEndedError()) }]
      : [];
    return this.#enter('discarding', [
      ...this.#run('closeImages', 'discardMemory'),
      ...cancellationEffects,
    ]);
  }

  /**
   * Finishes a discard once the images are closed and QEMU is gone. Only then are the partly copied
   * images recorded for reuse by a retry, because that record stores each image's final
   * modification time. The answer waits for any that are deleted instead, because a retry needs
   * their paths and space.
   */
  #continueDiscard(task: IncomingTask, outcome: Outcome<unknown>): Effects {
    if (task === 'discardMemory')
      this.#discardOutcome = outcome.ok ? succeeded(undefined) : outcome;
    if (this.#isAnyPending('closeImages', 'discardMemory')) return [];
    const shouldKeepForRetry = !this.#areImageRecordsFinal && this.#discardOutcome.ok;
    this.#areImageRecordsFinal = true;
    if (!shouldKeepForRetry) return this.#finishDiscard();
    return this.#enter('cleaningUp', this.#run('keepOrDeleteImages'));
  }

  #finishDiscard(): Effects {
    return this.#enter('discarded', [{ type: 'discarded', outcome: this.#discardOutcome }]);
  }

  /** A task that is still pending is not started again. */
  #run(...tasks: readonly IncomingTask[]): Effects {
    const newTasks = tasks.filter((task) => !this.#pendingTasks.has(task));
    for (const task of newTasks) this.#pendingTasks.add(task);
    return newTasks.map((task) => ({ type: 'run', task }));
  }

  #isAnyPending(...tasks: readonly IncomingTask[]): boolean {
    return tasks.some((task) => this.#pendingTasks.has(task));
  }

  #enter(phase: Phase, effects: Effects): Effects {
    this.#phases.enter(phase);
    return effects;
  }
}
