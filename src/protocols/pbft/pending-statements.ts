/** An outgoing PBFT message that waits to be signed, or for a disk write, before it is sent. */
import type { StatementBody, StatementMessage } from './types.ts';

export interface PendingStatement {
  readonly body: StatementBody;
  readonly statement: Uint8Array;
  readonly attachments: Pick<StatementMessage, 'batch' | 'proposalSignature'>;
  signature: Uint8Array | null;
  /** The token of the write that must be durable before this is sent. */
  requiredWriteToken: number;
}

export class PendingStatements {
  readonly #statements = new Map<number, PendingStatement>();
  readonly #requestSignature: (id: number, statement: Uint8Array) => void;
  #lastStatementId = 0;

  constructor(sign: (id: number, statement: Uint8Array) => void) {
    this.#requestSignature = sign;
  }

  add(pending: PendingStatement): void {
    this.#lastStatementId += 1;
    this.#statements.set(this.#lastStatementId, pending);
    this.#requestSignature(this.#lastStatementId, pending.statement);
  }

  find(id: number): PendingStatement | null {
    return this.#statements.get(id) ?? null;
  }

  takeReady(durableWriteToken: number): readonly PendingStatement[] {
    const ready: PendingStatement[] = [];
    this.#statements.forEach((pending, id) => {
      if (pending.signature === null || pending.requiredWriteToken > durableWriteToken) return;
      this.#statements.delete(id);
      ready.push(pending);
    });
    return ready;
  }
}
