/**
 * Sends this replica's own statements. Each is signed, waits until the records that it depends on
 * are durable, and is then broadcast, also to this replica. Our own vote thus counts no earlier
 * here than elsewhere, so a crash cannot undo a decision that relied on it.
 */

import type { Saying } from './sayings.ts';
import type { PbftState } from './state.ts';
import { encodeStatement } from './statement.ts';
import type { Body, Said } from './types.ts';

/**
 * Signs and broadcasts a protocol message once all records written so far are durable. Call
 * `persist` first for any record that the message depends on.
 */
export function say(state: PbftState, body: Body, beside: Partial<Saying['beside']> = {}): void {
  const statement = encodeStatement(state.rules.domain, { member: state.self, body });
  state.sayings.add({
    body,
    statement,
    signature: null,
    beside: { batch: beside.batch ?? null, proposalSignature: beside.proposalSignature ?? null },
    // A request is not a vote, so it need not wait for the disk.
    token: body.type === 'request' ? 0 : state.tokenOfStep,
  });
}

export function signed(state: PbftState, id: number, signature: Uint8Array): void {
  const saying = state.sayings.find(id);
  if (saying === null) return;
  saying.signature = signature;
  state.gate.remember({ member: state.self, statement: saying.statement, signature });
  if (saying.body.type === 'newView') {
    // Persist the NEW-VIEW message before sending it. Signing a different one for this view after a
    // crash would be equivocation.
    state.enteredBy = { statement: saying.statement, signature };
    state.persist({ type: 'entered', newView: state.enteredBy });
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
    state.ownStatements.push({ body, said });
  }
}

/**
 * Whether an outgoing message is obsolete, because the view changed while it was waiting to be
 * signed or for a disk write.
 */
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
