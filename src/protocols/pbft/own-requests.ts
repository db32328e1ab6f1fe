/**
 * This host's requests to the group. All waiting commands go out as one request, signed once. The
 * next request follows when this member has executed the previous request.
 */
import { assert } from '../../util/assert.ts';
import type { Served } from './machine.ts';
import type { Command, Request, Said } from './types.ts';

interface Outstanding {
  readonly number: number;
  readonly commands: readonly Command[];
  /** For sending it again. */
  said: Said | null;
}

/** More than one life will ever ask. */
const PER_LIFE = 2 ** 28;

export class OwnRequests {
  readonly #bytesMax: number;
  readonly #queue: Command[] = [];
  #number: number;
  outstanding: Outstanding | null = null;

  constructor(life: number, bytesMax: number) {
    assert(Number.isSafeInteger(life) && life > 0 && life < 2 ** 20, 'a life has a number');
    this.#number = life * PER_LIFE;
    this.#bytesMax = bytesMax;
  }

  get count(): number {
    return this.#queue.length + (this.outstanding?.commands.length ?? 0);
  }

  add(commands: readonly Command[]): void {
    this.#queue.push(...commands);
  }

  /** The next request, while none is outstanding. */
  take(): Request | null {
    if (this.outstanding !== null || this.#queue.length === 0) return null;
    let [count, bytes] = [0, 0];
    for (const { command } of this.#queue) {
      bytes += command.length;
      if (count > 0 && bytes > this.#bytesMax) break;
      count += 1;
    }
    const commands = this.#queue.splice(0, count);
    this.#number += 1;
    const number = this.#number;
    this.outstanding = { number, commands, said: null };
    return { type: 'request', number, operations: commands.map(({ command }) => command) };
  }

  /** The answers, by what they answer, once the outstanding request ran. */
  answers(served: Served | null): readonly (readonly [number, Uint8Array])[] {
    const { outstanding } = this;
    if (outstanding === null || served === null || served.number < outstanding.number) return [];
    this.outstanding = null;
    const { commands, number } = outstanding;
    if (served.number > number) {
      // A copy of this host's data directory asks in its name: whose request ran nobody can tell.
      this.#number = served.number;
      this.#queue.unshift(...commands);
      return [];
    }
    return commands.map(({ requestId }, at) => [requestId, served.answers[at] ?? new Uint8Array()]);
  }
}
