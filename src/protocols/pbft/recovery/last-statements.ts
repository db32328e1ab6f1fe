/** Each replica's latest signed statement, which is sent back to it when it restarts. */
import type { MemberId, SignedStatement, StatementBody } from '../types.ts';

interface LastStatement {
  readonly view: number;
  /**
   * Orders statements within a view: VIEW-CHANGE first, then by sequence number, with COMMIT last.
   */
  readonly rankInView: number;
  readonly signed: SignedStatement;
}

export class LastStatements {
  readonly #statementByMember = new Map<MemberId, LastStatement>();

  record(member: MemberId, body: StatementBody, signed: SignedStatement): void {
    if (body.type === 'request' || body.type === 'newView' || body.type === 'checkpoint') return;
    const { view } = body.type === 'viewChange' ? body : body.vote;
    const rank =
      body.type === 'viewChange' ? 0 : 2 * body.vote.sequence + Number(body.type === 'commit');
    const last = this.#statementByMember.get(member);
    const isNewer = last === undefined || (view - last.view || rank - last.rankInView) > 0;
    if (isNewer) this.#statementByMember.set(member, { view, rankInView: rank, signed });
  }

  of(member: MemberId): SignedStatement | null {
    return this.#statementByMember.get(member)?.signed ?? null;
  }
}
