/**
 * A member's own word: it is signed, what it rests on becomes durable, and then it is said to all, to
 * itself as well. An own vote counts no earlier than it could count for others, so that a crash takes
 * back nothing that was decided with it.
 */

import type { Saying } from './sayings.ts';
import type { PbftState } from './state.ts';
import { encodeStatement } from './statement.ts';
import type { Body, Said } from './types.ts';

/** Call it after `persist`: it waits for all that was written so far. */
export function say(state: PbftState, body: Body, beside: Partial<Saying['beside']> = {}): void {
  const statement = encodeStatement(state.rules.domain, { member: state.self, body });
  state.sayings.add({
    body,
    statement,
    signature: null,
    beside: { batch: beside.batch ?? null, proposalSignature: beside.proposalSignature ?? null },
    // A request promises nothing.
    token: body.type === 'request' ? 0 : state.tokenOfStep,
  });
}

export function signed(state: PbftState, id: number, signature: Uint8Array): void {
  const saying = state.sayings.find(id);
  if (saying === null) return;
  saying.signature = signature;
  state.gate.remember({ member: state.self, statement: saying.statement, signature });
  if (saying.body.type === 'newView') {
    // Another one for the same view, after a crash, would be a second truth.
    state.founding = { statement: saying.statement, signature };
    state.persist({ type: 'entered', newView: state.founding });
    saying.token = state.tokenOfStep;
  }
  publish(state);
}

export function persisted(state: PbftState, token: number): void {
  state.durableToken = token;
  publish(state);
}

function publish(state: PbftState): void {
  for (const { body, statement, signature, beside } of state.sayings.takeReady(
    state.durableToken,
  )) {
    if (signature === null || isOvertaken(state, body)) continue;
    const { batch, proposalSignature } = beside;
    const said: Said = { type: 'said', signed: { statement, signature }, batch, proposalSignature };
    state.sendToOthers(said);
    state.ownWords.push({ body, said });
  }
}

/** The view went on while it was signed and written. */
function isOvertaken({ view, active }: PbftState, body: Body): boolean {
  switch (body.type) {
    case 'request':
    case 'checkpoint':
      return false;
    case 'viewChange':
    case 'newView':
      return body.view !== view || active;
    default:
      return body.vote.view !== view || !active;
  }
}
