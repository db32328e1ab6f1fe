/**
 * The last resort of a host that shuts down while no agent can run, as with a broken configuration.
 * Nobody can say who owns a VM then, so this only presses power buttons, and resumes and kills nothing.
 */
import { PhaseMachine, type Transitions } from '../phases.ts';

export type ButtonInput =
  /** `qemus` are the QMP sockets of the QEMUs that dwcp started and that are still alive. */
  | { readonly type: 'poll'; readonly nowUs: number; readonly qemus: readonly string[] }
  | {
      readonly type: 'pressed';
      readonly qemu: string;
      readonly guest: 'running' | 'paused' | 'unknown';
    };

export type ButtonEffect =
  /** Answered by `pressed`. */
  | { readonly type: 'press'; readonly qemu: string }
  | { readonly type: 'pollAt'; readonly atUs: number }
  | { readonly type: 'finish' };

type Phase = 'pressing' | 'over';

const TRANSITIONS: Transitions<Phase> = { pressing: ['pressing', 'over'], over: [] };
/** A guest that is still booting misses its power button. */
const BUTTON_PRESS_INTERVAL_US = 2_000_000;

export class PowerButtons {
  readonly #phases = new PhaseMachine<Phase>(
    'the shutdown without an agent',
    TRANSITIONS,
    'pressing',
  );
  readonly #deadlineUs: number;
  /** A frozen QEMU does not answer, which must not hold up the others. */
  readonly #qemusAwaitingReply = new Set<string>();
  readonly #pausedQemus = new Set<string>();

  constructor(untilUs: number) {
    this.#deadlineUs = untilUs;
  }

  step(input: ButtonInput): readonly ButtonEffect[] {
    if (input.type === 'poll') return this.#poll(input.nowUs, input.qemus);
    this.#qemusAwaitingReply.delete(input.qemu);
    if (input.guest === 'paused') this.#pausedQemus.add(input.qemu);
    else this.#pausedQemus.delete(input.qemu);
    return [];
  }

  #poll(nowUs: number, qemus: readonly string[]): readonly ButtonEffect[] {
    const isOver = nowUs >= this.#deadlineUs || qemus.every((qemu) => this.#pausedQemus.has(qemu));
    this.#phases.enter(isOver ? 'over' : 'pressing');
    if (isOver) return [{ type: 'finish' }];
    const qemusToPress = qemus.filter((qemu) => !this.#qemusAwaitingReply.has(qemu));
    for (const qemu of qemusToPress) this.#qemusAwaitingReply.add(qemu);
    const presses = qemusToPress.map((qemu): ButtonEffect => ({ type: 'press', qemu }));
    return [...presses, { type: 'pollAt', atUs: nowUs + BUTTON_PRESS_INTERVAL_US }];
  }
}
