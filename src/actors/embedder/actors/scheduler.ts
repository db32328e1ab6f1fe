/**
 * Runs the embedder's code in short slices. All of the embedder's actors share this one actor of
 * the node, so however many are busy, consensus gets the event loop after each slice.
 *
 * Unlike an actor's context, its methods may be called at any time, as from a promise callback.
 */
import type { ActorContext, ActorHost, ActorRef } from '../../host/system.ts';

export interface Job {
  /** Does one piece of work, and returns true if more is left. It never throws. */
  runOnce(): boolean;
}

interface Timer {
  readonly delayUs: number;
  readonly fire: () => void;
}

type Message = { readonly type: 'wake' } | { readonly type: 'timer'; readonly fire: () => void };

const TIME_SLICE_US = 2_000;
/** Ends a slice in a simulation too, where no time passes while code runs. */
const SLICE_RUNS_MAX = 256;
const YIELD_PAUSE_US = 1_000;

export class Scheduler {
  readonly actor: ActorRef<Message>;
  /** In the order of their next turn. */
  readonly #runnableJobs = new Set<Job>();
  /** The timers to set, or with null to cancel, at the end of the next turn. */
  readonly #timerChanges = new Map<string, Timer | null>();
  #deferredCalls: (() => void)[] = [];
  #clock: Pick<ActorContext<Message>, 'nowUs'> | null = null;
  #isTurnQueuedOrRunning = false;
  #isYielding = false;
  #isStopped = false;

  constructor(host: ActorHost) {
    this.actor = host.spawn<null, Message>({
      name: 'embedder-actors',
      mailboxLimit: 1,
      initialState: (context) => {
        this.#clock = context;
        return null;
      },
      behavior: (state, message, context) => {
        this.#runTurn(message, context);
        return state;
      },
      onStop: () => {
        this.#isStopped = true;
      },
    });
  }

  /** The node has stopped, and nothing runs any more. */
  get isStopped(): boolean {
    return this.#isStopped;
  }

  nowUs(): number {
    return this.#clock?.nowUs() ?? 0;
  }

  schedule(job: Job): void {
    this.#runnableJobs.add(job);
    if (!this.#isYielding) this.#wake();
  }

  /** Calls `run` after the event loop has turned. */
  defer(run: () => void): void {
    this.#deferredCalls.push(run);
    this.#wake();
  }

  /** Replaces any timer with the same id. If that one is already due, it may still fire. */
  setTimer(id: string, delayUs: number, fire: () => void): void {
    this.#timerChanges.set(id, { delayUs, fire });
    this.#wake();
  }

  cancelTimer(id: string): void {
    this.#timerChanges.set(id, null);
    this.#wake();
  }

  #wake(): void {
    if (this.#isTurnQueuedOrRunning) return;
    this.#isTurnQueuedOrRunning = true;
    // `full` means that a wake-up is already on its way.
    if (this.actor.tell({ type: 'wake' }) === 'dead') this.#isStopped = true;
  }

  #runTurn(message: Message, context: ActorContext<Message>): void {
    this.#isTurnQueuedOrRunning = true;
    if (message.type === 'timer') message.fire();
    if (!this.#isYielding) this.#runSlice(context);
    const deferred = this.#deferredCalls;
    this.#deferredCalls = [];
    for (const run of deferred) run();
    // Work that the deferred calls have added waits for a rest, in case it defers more endlessly.
    if (this.#runnableJobs.size > 0 || this.#deferredCalls.length > 0) this.#yieldBriefly();
    for (const [id, timer] of this.#timerChanges) {
      if (timer === null) context.cancelTimer(id);
      else
        context.setTimer(id, context.nowUs() + timer.delayUs, { type: 'timer', fire: timer.fire });
    }
    this.#timerChanges.clear();
    this.#isTurnQueuedOrRunning = false;
  }

  #runSlice(context: ActorContext<Message>): void {
    const endUs = context.nowUs() + TIME_SLICE_US;
    let runs = 0;
    // A job that is added again goes to the end of the set, and this loop reaches it again.
    for (const job of this.#runnableJobs) {
      this.#runnableJobs.delete(job);
      if (job.runOnce()) this.#runnableJobs.add(job);
      runs += 1;
      if (runs === SLICE_RUNS_MAX || context.nowUs() >= endUs) return this.#yieldBriefly();
    }
  }

  #yieldBriefly(): void {
    if (this.#isYielding) return;
    this.#isYielding = true;
    this.setTimer('rest', YIELD_PAUSE_US, () => {
      this.#isYielding = false;
    });
  }
}
