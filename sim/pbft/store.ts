/** One member's disk, record by record. A crash keeps a prefix of the pending writes. */
import type { Effect, PbftRecord } from '../../src/protocols/pbft/types.ts';
import { assert } from '../../src/util/assert.ts';
import type { LabelledStream } from '../world/decisions.ts';

type Persist = Extract<Effect, { readonly type: 'persist' }>;

export class PbftStore {
  records: readonly PbftRecord[] = [];
  bootCount = 0;
  readonly #pending: Persist[] = [];

  get pending(): number {
    return this.#pending.length;
  }

  write(write: Persist): void {
    this.#pending.push(write);
  }

  /** Makes the oldest `count` writes durable, and returns their tokens. */
  sync(count: number): readonly number[] {
    return this.#pending.splice(0, count).map(({ token, records, replaces }) => {
      this.records = replaces ? records : [...this.records, ...records];
      return token;
    });
  }

  crash(chance: LabelledStream): void {
    const survivingCount = chance.below(this.#pending.length + 1);
    assert(this.sync(survivingCount).length === survivingCount, 'a prefix is kept');
    this.#pending.length = 0;
  }
}
