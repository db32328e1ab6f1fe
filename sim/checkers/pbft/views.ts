import { quorumOf } from '../../../src/protocols/pbft/quorum.ts';
import { decodeStatement } from '../../../src/protocols/pbft/statement.ts';
import type { Body, Effect, Signed, Vote } from '../../../src/protocols/pbft/types.ts';
import { DOMAIN } from '../../pbft/group.ts';
import { isBearable, type Observer, type PbftFacts } from './facts.ts';

/** A view is founded once, by a quorum, and overrules nothing that may have run. A fork needs much more to go wrong. */
export class Views implements Observer {
  readonly name = 'views';
  readonly #facts: PbftFacts;
  #founded = 0;
  /** The prepared votes in the NEW-VIEW that the member entered last, those of the highest view first. */
  #carried: readonly Vote[] = [];

  constructor(facts: PbftFacts) {
    this.#facts = facts;
  }

  effect(effect: Effect): null {
    if (effect.type !== 'persist') return null;
    for (const record of effect.records) {
      if (record.type === 'entered')
        this.#carried = preparedIn(record.newView).sort((a, b) => b.view - a.view);
    }
    return null;
  }

  signs(body: Body): string | null {
    if (body.type === 'prePrepare' || body.type === 'prepare') return this.#accepts(body.vote);
    if (body.type !== 'newView') return null;
    if (body.view <= this.#founded) return `founds view ${body.view} again`;
    this.#founded = body.view;
    return null;
  }

  #accepts({ view, sequence, digest }: Vote): string | null {
    const { changedTo, liars, members, ran } = this.#facts;
    if (view === 1 || !isBearable(this.#facts)) return null;
    if ((changedTo.get(view)?.size ?? 0) + liars.size < quorumOf(members))
      return `votes in view ${view}, to which no quorum has changed`;
    const bound = [
      ran.get(sequence)?.[0]?.vote,
      this.#carried.find((vote) => vote.sequence === sequence),
    ];
    const overruled = bound.find((vote) => vote && vote.view < view && vote.digest !== digest);
    return overruled
      ? `overrules in view ${view} what view ${overruled.view} had at ${sequence}`
      : null;
  }
}

function preparedIn({ statement }: Signed): Vote[] {
  const body = decodeStatement(DOMAIN, statement)?.body;
  if (body?.type === 'newView') return body.viewChanges.flatMap(preparedIn);
  return body?.type === 'viewChange' ? body.prepared.map(({ vote }) => vote) : [];
}
