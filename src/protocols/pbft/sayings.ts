/** An outgoing PBFT message that waits to be signed, or for a disk write, before it is sent. */
import type { Body, Said } from './types.ts';

export interface Saying {
  readonly body: Body;
  readonly statement: Uint8Array;
  readonly beside: Pick<Said, 'batch' | 'proposalSignature'>;
  signature: Uint8Array | null;
  /** The token of the write that must be durable before this is sent. */
  token: number;
}

export class Sayings {
  readonly #sayings = new Map<number, Saying>();
  readonly #sign: (id: number, statement: Uint8Array) => void;
  #id = 0;

  constructor(sign: (id: number, statement: Uint8Array) => void) {
    this.#sign = sign;
  }

  add(saying: Saying): void {
    this.#id += 1;
    this.#sayings.set(this.#id, saying);
    this.#sign(this.#id, saying.statement);
  }

  find(id: number): Saying | null {
    return this.#sayings.get(id) ?? null;
  }

  takeReady(durableToken: number): readonly Saying[] {
    const ready: Saying[] = [];
    this.#sayings.forEach((saying, id) => {
      if (saying.signature === null || saying.token > durableToken) return;
      this.#sayings.delete(id);
      ready.push(saying);
    });
    return ready;
  }
}
