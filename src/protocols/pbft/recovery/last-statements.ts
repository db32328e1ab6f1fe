/** Each replica's latest signed statement, which is sent back to it when it restarts. */
import type { Body, MemberId, Signed } from '../types.ts';

interface LastStatement {
  readonly view: number;
  /**
   * Orders statements within a view: VIEW-CHANGE first, then by sequence number, with COMMIT last.
   */
  readonly rank: number;
  readonly signed: Signed;
}

export class LastStatements {
  readonly #statements = new Map<MemberId, LastStatement>();

  record(member: MemberId, body: Body, signed: Signed): void {
    if (body.type === 'request' || body.type === 'newView' || body.type === 'checkpoint') return;
    const { view } = body.type === 'viewChange' ? body : body.vote;
    const rank =
      body.type === 'viewChange' ? 0 : 2 * body.vote.sequence + Number(body.type === 'commit');
    const last = this.#statements.get(member);
    const isFurther = last === undefined || (view - last.view || rank - last.rank) > 0;
    if (isFurther) this.#statements.set(member, { view, rank, signed });
  }

  of(member: MemberId): Signed | null {
    return this.#statements.get(member)?.signed ?? null;
  }
}
