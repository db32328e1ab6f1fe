/**
 * Runs a state machine that controls QEMU: performs its QMP commands, signals and timers, and
 * passes the results back as inputs. The process and the clock may be real or simulated.
 */
import type { Clock, Timer } from '../../ports/clock.ts';
import type { QemuProcess } from '../../ports/vmm/process.ts';
import type { Machine, ProcessInput, QemuProcessEffect } from '../../protocols/vmm/machine.ts';
import { assert } from '../../util/assert.ts';
import type { Completion } from '../../util/errors.ts';

type QemuProcessControl = Pick<
  QemuProcess,
  'execute' | 'freeze' | 'thaw' | 'kill' | 'onEvent' | 'onExit'
>;

export interface RunnerDependencies<Tag, Input, Effect> {
  readonly machine: Machine<Input | ProcessInput<Tag>, Effect | QemuProcessEffect<Tag>>;
  /** Null if QEMU is still starting. `listen` then names it. */
  readonly process: QemuProcessControl | null;
  /** Takes the commands of a machine that only talks to QEMU, and so needs no `process`. */
  readonly monitor?: Pick<QemuProcess, 'execute'>;
  readonly clock: Clock;
  /** Performs the effects that are specific to this state machine. It may call `send`. */
  readonly perform: (effect: Effect) => void;
}

const PROCESS_EFFECTS: ReadonlySet<string> = new Set<QemuProcessEffect<string>['type']>([
  ...(['execute', 'freeze', 'kill', 'thaw', 'setTimer', 'cancelTimer'] as const),
]);

export class StateMachineRunner<Tag, Input, Effect extends { readonly type: string }> {
  readonly #dependencies: RunnerDependencies<Tag, Input, Effect>;
  readonly #queuedInputs: (Input | ProcessInput<Tag>)[] = [];
  readonly #timers = new Map<Tag, Timer>();
  #currentProcess: QemuProcessControl | null;
  #unsubscribers: readonly (() => void)[] = [];
  #isStepping = false;

  constructor(dependencies: RunnerDependencies<Tag, Input, Effect>) {
    this.#dependencies = dependencies;
    this.#currentProcess = dependencies.process;
  }

  get #process(): QemuProcessControl {
    assert(this.#currentProcess !== null, 'QEMU has started');
    return this.#currentProcess;
  }

  /** Directs effects to `process`, and passes its events and its exit to the machine. */
  listen(process: QemuProcessControl = this.#process): void {
    this.stopListeningToQemu();
    this.#currentProcess = process;
    this.#unsubscribers = [
      process.onEvent((event) => this.send({ type: 'event', event })),
      process.onExit((error) => this.send({ type: 'exited', error })),
    ];
  }

  /**
   * Stops passing on QEMU's events and its exit. Command results and timers still reach the
   * machine.
   */
  stopListeningToQemu(): void {
    for (const unsubscribe of this.#unsubscribers) unsubscribe();
    this.#unsubscribers = [];
  }

  /**
   * Feeds an input to the state machine. An input caused by one of the resulting effects is queued
   * until all of those effects have been performed.
   */
  send(input: Input | ProcessInput<Tag>): void {
    this.#queuedInputs.push(input);
    if (this.#isStepping) return;
    this.#isStepping = true;
    try {
      for (
        let next = this.#queuedInputs.shift();
        next !== undefined;
        next = this.#queuedInputs.shift()
      ) {
        for (const effect of this.#dependencies.machine.step(next)) {
          if (isProcessEffect<Tag>(effect)) this.#perform(effect);
          else this.#dependencies.perform(effect);
        }
      }
    } finally {
      this.#isStepping = false;
    }
  }

  #perform(effect: QemuProcessEffect<Tag>): void {
    switch (effect.type) {
      case 'execute': {
        const monitor = this.#dependencies.monitor ?? this.#process;
        return monitor.execute(effect.command, effect.args, this.#answer(effect.tag));
      }
      case 'freeze':
        return this.#process.freeze(this.#answer(effect.tag));
      case 'kill':
        return this.#process.kill(this.#answer(effect.tag));
      case 'thaw':
        return this.#process.thaw();
      case 'setTimer':
        return this.#setTimer(effect.tag, effect.afterMs);
      case 'cancelTimer':
        return this.#cancelTimer(effect.tag);
    }
  }

  #answer(tag: Tag): Completion<unknown> {
    return (outcome) => this.send({ type: 'answer', tag, outcome });
  }

  #setTimer(tag: Tag, afterMs: number): void {
    const { clock } = this.#dependencies;
    this.#cancelTimer(tag);
    const timer = clock.setTimer(clock.nowUs() + Math.round(afterMs * 1000), () => {
      this.#timers.delete(tag);
      this.send({ type: 'timer', tag });
    });
    this.#timers.set(tag, timer);
  }

  #cancelTimer(tag: Tag): void {
    this.#timers.get(tag)?.cancel();
    this.#timers.delete(tag);
  }
}

function isProcessEffect<Tag>(effect: { readonly type: string }): effect is QemuProcessEffect<Tag> {
  return PROCESS_EFFECTS.has(effect.type);
}
