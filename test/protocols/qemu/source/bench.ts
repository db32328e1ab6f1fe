/** Drives one of the source's state machines by hand, and records its effects. */
import assert from 'node:assert/strict';
import type { Machine, ProcessInput } from '../../../../src/protocols/vmm/machine.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../../src/util/errors.ts';

export const TIMEOUT: DwcpError = new DwcpError('ERR_DWCP_TIMEOUT', 'no answer');
export const REFUSAL: DwcpError = new DwcpError('ERR_DWCP_QMP', 'QEMU refused');

interface Effect<Tag> {
  readonly type: string;
  readonly tag?: Tag;
  readonly command?: string;
  readonly args?: Readonly<Record<string, unknown>>;
  readonly cause?: string;
  readonly request?: string;
  readonly outcome?: Outcome<unknown>;
  readonly error?: DwcpError | null;
}

export function runState(status: string): object {
  return { status, running: status === 'running' };
}

export class Bench<Tag, Input> {
  /**
   * The effects that await an answer, oldest first: a command's name, `recordPauseCause CAUSE`,
   * or the effect's type.
   */
  readonly #pending: { readonly name: string; readonly tag: Tag }[] = [];
  readonly #timers = new Set<Tag>();
  readonly #machine: Machine<Input | ProcessInput<Tag>, Effect<Tag>>;
  /** Each request's end as `REQUEST ok` or `REQUEST CODE`, and each other failure as `fail CODE`. */
  readonly results: string[] = [];
  readonly effects: Effect<Tag>[] = [];

  constructor(machine: Machine<Input | ProcessInput<Tag>, Effect<Tag>>) {
    this.#machine = machine;
  }

  get pending(): readonly string[] {
    return this.#pending.map(({ name }) => name);
  }

  send(input: Input | ProcessInput<Tag>): this {
    for (const effect of this.#machine.step(input)) this.#take(effect);
    return this;
  }

  answer(name: string, value: unknown = {}): this {
    const at = this.pending.indexOf(name);
    assert.ok(at >= 0, `${name} is not among: ${this.pending.join(', ')}`);
    const [{ tag }] = this.#pending.splice(at, 1) as [{ name: string; tag: Tag }];
    const outcome = value instanceof DwcpError ? failed(value) : succeeded(value);
    return this.send({ type: 'answer', tag, outcome });
  }

  status(status: string): this {
    return this.answer('query-status', runState(status));
  }

  event(name: string, data: Record<string, unknown> = {}): this {
    return this.send({ type: 'event', event: { name, data } });
  }

  /** Fires every timer that is set. */
  tick(): this {
    for (const tag of [...this.#timers]) {
      this.#timers.delete(tag);
      this.send({ type: 'timer', tag });
    }
    return this;
  }

  #take(effect: Effect<Tag>): void {
    const { type, tag, outcome, error } = effect;
    this.effects.push(effect);
    if (outcome !== undefined) {
      this.results.push(`${effect.request ?? type} ${outcome.ok ? 'ok' : outcome.error.code}`);
    }
    if (type === 'fail') this.results.push(`fail ${error?.code}`);
    if (tag === undefined) return;
    if (type === 'setTimer') this.#timers.add(tag);
    else if (type === 'cancelTimer') this.#timers.delete(tag);
    else
      this.#pending.push({ name: effect.command ?? `${type} ${effect.cause ?? ''}`.trim(), tag });
  }
}
