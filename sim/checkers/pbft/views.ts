import { pbftQuorumOf } from '../../../src/protocols/consensus/quorum.ts';
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type {
  Effect,
  Pbft,
  SignedStatement,
  StatementBody,
  ViewChange,
  Vote,
} from '../../../src/protocols/pbft/types.ts';
import { DOMAIN } from '../../pbft/group.ts';
import { isWithinFaultBound, type Observer, type PbftFacts } from './facts.ts';

/**
 * Checks that each view has one NEW-VIEW, backed by a quorum, that members enter it only through
 * that NEW-VIEW, and that it overrides no batch that may have executed. This catches bugs long
 * before they cause a fork.
 */
export class Views implements Observer {
  readonly name = 'views';
  readonly #facts: PbftFacts;
  readonly #pbft: Pbft;
  /**
   * By view, the VIEW-CHANGEs in the NEW-VIEW that the member persisted. Empty for the view in
   * which it booted.
   */
  readonly #entered = new Map<number, readonly ViewChange[]>();
  #lastNewView = 0;

  constructor(facts: PbftFacts, pbft: Pbft) {
    this.#facts = facts;
    this.#pbft = pbft;
    const { view, active } = pbft.status();
    if (active) this.#entered.set(view, []);
  }

  effect(effect: Effect): string | null {
    if (effect.type !== 'persist') return null;
    for (const record of effect.records) {
      const body = record.type === 'entered' ? bodyOf(record.newView) : undefined;
      if (body?.type !== 'newView') continue;
      const viewChanges = body.viewChanges
        .map(bodyOf)
        .filter((each) => each?.type === 'viewChange');
      this.#entered.set(body.view, viewChanges);
    }
    const { view, active } = this.#pbft.status();
    return active && !this.#entered.has(view) ? `works in view ${view} without its NEW-VIEW` : null;
  }

  signs(body: StatementBody): string | null {
    if (body.type === 'prePrepare' || body.type === 'prepare') return this.#accepts(body.vote);
    if (body.type !== 'newView') return null;
    if (body.view <= this.#lastNewView) return `founds view ${body.view} again`;
    this.#lastNewView = body.view;
    return null;
  }

  #accepts({ view, sequence, digest }: Vote): string | null {
    const { changedTo, liars, members, ran } = this.#facts;
    if (view === 1 || !isWithinFaultBound(this.#facts)) return null;
    if ((changedTo.get(view)?.size ?? 0) + liars.size < pbftQuorumOf(members))
      return `votes in view ${view}, to which no quorum has changed`;
    const viewChanges = this.#entered.get(view) ?? [];
    if (viewChanges.some(({ stable }) => sequence <= (stable?.vote.sequence ?? 0)))
      return `votes at ${sequence}, which a checkpoint closed before view ${view}`;
    const bound = [ran.get(sequence)?.[0]?.vote, newestPrepared(viewChanges, sequence)];
    const overruled = bound.find((vote) => vote && vote.view < view && vote.digest !== digest);
    return overruled
      ? `overrules in view ${view} what view ${overruled.view} had at ${sequence}`
      : null;
  }
}

function bodyOf({ statement }: SignedStatement): StatementBody | undefined {
  return decodeStatement(DOMAIN, statement)?.body;
}

function newestPrepared(viewChanges: readonly ViewChange[], sequence: number): Vote | undefined {
  return viewChanges
    .flatMap(({ prepared }) => prepared.find(({ vote }) => vote.sequence === sequence)?.vote ?? [])
    .sort((a, b) => b.view - a.view)[0];
}
