import type { Clock } from '../../ports/clock.ts';
import { AssertionError, assert } from '../../util/assert.ts';
import { type AnyCell, Cell, type CellRuntime, cellOf, type Waker } from './cell.ts';
import type { ActorHost, ActorHostCounters, ActorRef, DeadLetter, SpawnOptions } from './system.ts';

export interface RuntimeOptions {
  readonly clock: Clock;
  readonly createWaker: (cell: AnyCell) => Waker;
  /** Called when an assertion fails. That is a bug in dwcp, after which no state can be trusted. */
  readonly onFatal: (error: Error) => void;
  readonly onDeadLetter: (letter: DeadLetter) => void;
  /**
   * Called when an actor throws an error other than a failed assertion. The actor is then stopped.
   */
  readonly onCrash: (crash: ActorCrash) => void;
  /** Called at shutdown. Calls `done` once the scheduler has no more actor code to run. */
  readonly whenIdle: (done: () => void) => void;
}

export interface ActorCrash {
  readonly path: string;
  readonly error: unknown;
}

/** Maintains the actor tree and enforces the rules for actors in `system.ts`, for any scheduler. */
export class ActorRuntime implements ActorHost, CellRuntime {
  readonly clock: Clock;
  readonly #options: RuntimeOptions;
  readonly #roots = new Map<string, AnyCell>();
  readonly #cells = new Set<AnyCell>();
  readonly #pendingStops: AnyCell[] = [];
  #runningCell: AnyCell | null = null;
  #isTearingDown = false;
  #isShutDown = false;
  #lastIncarnation = 0;
  #deliveredCount = 0;
  #deadLetterCount = 0;

  constructor(options: RuntimeOptions) {
    this.#options = options;
    this.clock = options.clock;
  }

  spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M> {
    assert(!this.#isShutDown, 'the host still runs');
    return this.spawnCell(null, options);
  }

  stop<M>(ref: ActorRef<M>): void {
    this.stopCell(cellOf(ref));
  }

  counters(): ActorHostCounters {
    let queued = 0;
    for (const cell of this.#cells) queued += cell.mailbox.size;
    return {
      actors: this.#cells.size,
      messages: this.#deliveredCount,
      deadLetters: this.#deadLetterCount,
      queued,
    };
  }

  shutdown(done: () => void): void {
    this.#isShutDown = true;
    for (const cell of [...this.#roots.values()].reverse()) this.stopCell(cell);
    this.#options.whenIdle(done);
  }

  createWaker(cell: AnyCell): Waker {
    return this.#options.createWaker(cell);
  }

  nextIncarnation(): number {
    this.#lastIncarnation += 1;
    return this.#lastIncarnation;
  }

  isRunning(cell: AnyCell): boolean {
    return this.#runningCell === cell;
  }

  countDeliveredMessage(): void {
    this.#deliveredCount += 1;
  }

  reportDeadLetter(letter: DeadLetter): void {
    this.#deadLetterCount += 1;
    this.#options.onDeadLetter(letter);
  }

  spawnCell<S, M>(parent: AnyCell | null, options: SpawnOptions<S, M>): ActorRef<M> {
    const siblings = parent === null ? this.#roots : parent.children;
    assert(!siblings.has(options.name), `no living actor of the name ${options.name}`);
    const cell = new Cell(this, parent, options);
    siblings.set(options.name, cell);
    this.#cells.add(cell);
    // Schedule the new actor's first turn, which calls `initialState`. If that were called here, an
    // exception in it would crash the parent instead of the child.
    cell.waker.wake();
    return cell.self;
  }

  /**
   * Delivers one message: runs the behaviour, then its effects, then any stops that they requested.
   */
  run(cell: AnyCell, deliver: () => void): void {
    assert(this.#runningCell === null, 'no behaviour runs inside another');
    this.#runningCell = cell;
    try {
      deliver();
    } catch (error) {
      cell.hasCrashed = true;
      this.stopCell(cell);
      this.report(cell, error);
    } finally {
      this.#runningCell = null;
    }
    this.#processPendingStops();
  }

  report(cell: AnyCell, error: unknown): void {
    if (error instanceof AssertionError) this.#options.onFatal(error);
    else this.#options.onCrash({ path: cell.self.path, error });
  }

  stopCell(cell: AnyCell): void {
    if (cell.termination !== null || cell.isStopping) return;
    markStopping(cell);
    this.#pendingStops.push(cell);
    this.#processPendingStops();
  }

  #processPendingStops(): void {
    if (this.#runningCell !== null || this.#isTearingDown) return;
    this.#isTearingDown = true;
    try {
      for (let next = this.#pendingStops.shift(); next; next = this.#pendingStops.shift()) {
        this.#end(next);
      }
    } finally {
      this.#isTearingDown = false;
    }
  }

  #end(cell: AnyCell): void {
    if (cell.termination !== null) return;
    cell.isStopping = true;
    for (const child of [...cell.children.values()].reverse()) this.#end(child);
    cell.end();
    this.#cells.delete(cell);
    (cell.parent === null ? this.#roots : cell.parent.children).delete(cell.name);
  }
}

function markStopping(cell: AnyCell): void {
  cell.isStopping = true;
  for (const child of cell.children.values()) markStopping(child);
}
