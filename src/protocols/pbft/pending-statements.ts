/** An outgoing PBFT message that waits to be signed, or for a disk write, before it is sent. */
import type { Body, StatementMessage } from './types.ts';

export interface PendingStatement {
  readonly body: Body;
  readonly statement: Uint8Array;
  readonly attachments: Pick<StatementMessage, 'batch' | 'proposalSignature'>;
  signature: Uint8Array | null;
  /** The token of the write that must be durable before this is sent. */
  token: number;
}

export class PendingStatements {
  readonly #statements = new Map<number, PendingStatement>();
  readonly #sign: (id: number, statement: Uint8Array) => void;
  #id = 0;

  constructor(sign: (id: number, statement: Uint8Array) => void) {
    this.#sign = sign;
  }

  add(pending: PendingStatement): void {
    this.#id += 1;
    this.#statements.set(this.#id, pending);
    this.#sign(this.#id, pending.statement);
  }

  find(id: number): PendingStatement | null {
    return this.#statements.get(id) ?? null;
  }

  takeReady(durableToken: number): readonly PendingStatement[] {
    const ready: PendingStatement[] = [];
    this.#statements.forEach((pending, id) => {
      if (pending.signature === null || pending.token > durableToken) return;
      this.#statements.delete(id);
      ready.push(pending);
    });
    return ready;
  }
}
