/** Checks that no more chunks are in flight than the destination's window allows. */
export class RdmaCredits {
  finding: string | null = null;
  readonly #sessions = new Map<
    number,
    { readonly slots: number; readonly held: Set<number>; newest: number }
  >();

  opens(session: number, slots: number): void {
    this.#sessions.set(session, { slots, held: new Set(), newest: 0 });
  }

  posted(session: number, seq: number): void {
    const known = this.#sessions.get(session);
    if (known === undefined || seq <= known.newest) return;
    known.newest = seq;
    if (known.held.add(seq).size <= known.slots) return;
    this.finding ??= `session ${session}: chunk ${seq} left beyond a window of ${known.slots} chunks`;
  }

  onWritten(session: number, seq: number): void {
    this.#sessions.get(session)?.held.delete(seq);
  }
}
