/**
 * Runs actors on the nact actor library, which provides scheduling and the actor tree. Queues,
 * bounds, timers and supervision are implemented by dwcp, because nact's mailbox is unbounded, its
 * stop drops messages silently and its default crash handler prints to stdout.
 */
import { dispatch, spawn, type spawnStateless, start, stop } from 'nact';
import type { Clock } from '../../ports/clock.ts';
import { withoutCallersContext } from '../../system/async-context.ts';
import type { AnyCell, Waker } from './cell.ts';
import { type ActorCrash, ActorRuntime } from './runtime.ts';
import type { ActorHost, DeadLetter } from './system.ts';

export interface NactHostOptions {
  readonly clock: Clock;
  /** Called when an assertion fails in an actor. The default prints it and exits with code 70. */
  readonly onFatal?: (error: Error) => void;
  readonly onDeadLetter?: (letter: DeadLetter) => void;
  /**
   * Called when an actor throws an error other than a failed assertion. The actor is stopped. By
   * default, only the actors that watch it are notified.
   */
  readonly onCrash?: (crash: ActorCrash) => void;
}

/** Messages an actor may handle before the others get their turn. */
const MESSAGES_PER_TURN = 64;
/** `EX_SOFTWARE` of sysexits.h. */
const INTERNAL_ERROR_EXIT_CODE = 70;

let createdHostCount = 0;

export function createNactHost(options: NactHostOptions): ActorHost {
  createdHostCount += 1;
  const system = start({ name: `dwcp-${createdHostCount}` } as never);
  let stopped = false;
  return new ActorRuntime({
    clock: options.clock,
    createWaker: (cell) => new NactWaker(system, cell),
    onFatal: options.onFatal ?? exitOnFatal,
    onDeadLetter: options.onDeadLetter ?? (() => {}),
    onCrash: options.onCrash ?? (() => {}),
    whenIdle: (done) => {
      if (!stopped) stop(system);
      stopped = true;
      // `done` runs after the `setImmediate` callbacks that nact's actors scheduled before they
      // stopped.
      setImmediate(done);
    },
  });
}

type SystemRef = ReturnType<typeof start>;
type NactActorRef = ReturnType<typeof spawnStateless>;

class NactWaker implements Waker {
  readonly #nactActor: NactActorRef;
  #isScheduled = false;

  constructor(system: SystemRef, cell: AnyCell) {
    const parent = cell.parent === null ? system : (cell.parent.waker as NactWaker).#nactActor;
    // nact looks actors up by path. The name includes a number that is unique to this actor
    // instance, so that a late wake-up cannot reach a newer actor of the same name.
    const name = `${cell.name}!${cell.self.incarnation}`;
    const turn = (): void => {
      // `#isScheduled` means that a turn is already scheduled. It stays set while the actor runs, so that
      // messages which arrive and are handled during this turn do not schedule another, empty turn.
      const hasMoreMessages = cell.runTurn(MESSAGES_PER_TURN);
      this.#isScheduled = false;
      if (hasMoreMessages) this.wake();
    };
    const onCrash = (_message: unknown, _error: unknown, context: { stop: symbol }): symbol =>
      context.stop;
    this.#nactActor = spawn(parent as never, turn as never, name, {
      onCrash,
    } as never) as NactActorRef;
  }

  wake(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    // One turn handles the messages of all senders.
    withoutCallersContext(() => dispatch(this.#nactActor, 'ring' as never));
  }

  remove(): void {
    stop(this.#nactActor as never);
  }
}

function exitOnFatal(error: Error): void {
  process.stderr.write(`dwcp: assertion failed, this is a bug: ${error.stack ?? error.message}\n`);
  process.exit(INTERNAL_ERROR_EXIT_CODE);
}
