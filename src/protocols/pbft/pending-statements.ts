/** An outgoing PBFT message that waits to be signed, or for a disk write, before it is sent. */
import type { StatementBody, StatementMessage } from './types.ts';

export interface UnsentStatement {
  readonly body: StatementBody;
  readonly statement: Uint8Array;
  readonly attachments: Pick<StatementMessage, 'batch' | 'proposalSignature'>;
  signature: Uint8Array | null;
  /** The token of the write that must be durable before this is sent. */
  requiredWriteToken: number;
}

export class UnsentStatements {
  readonly #statements = new Map<number, UnsentStatement>();
  readonly #requestSignature: (id: number, statement: Uint8Array) => void;
  #lastStatementId = 0;

  constructor(sign: (id: number, statement: Uint8Array) => void) {
    this.#requestSignature = sign;
  }

  add(pending: UnsentStatement): void {
    this.#lastStatementId += 1;
    this.#statements.set(this.#lastStatementId, pending);
    this.#requestSignature(this.#lastStatementId, pending.statement);
  }

  find(id: number): UnsentStatement | null {
    return this.#statements.get(id) ?? null;
  }

  takeReady(durableWriteToken: number): readonly UnsentStatement[] {
    const ready: UnsentStatement[] = [];
    this.#statements.forEach((pending, id) => {
      if (pending.signature === null || pending.requiredWriteToken > durableWriteToken) return;
      this.#statements.delete(id);
      ready.push(pending);
    });
    return ready;
  }
}
