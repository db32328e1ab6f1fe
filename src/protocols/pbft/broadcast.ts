/**
 * Sends this replica's own statements. Each is signed, waits until the records that it depends on
 * are durable, and is then broadcast, also to this replica. Our own vote thus counts no earlier
 * here than elsewhere, so a crash cannot undo a decision that relied on it.
 */

import type { UnsentStatement } from './pending-statements.ts';
import type { PbftState } from './state.ts';
import { encodeStatement } from './statement.ts';
import type { StatementBody, StatementMessage } from './types.ts';

/**
 * Signs and broadcasts a protocol message once all records written so far are durable. Call
 * `persist` first for any record that the message depends on.
 */
export function broadcastStatement(
  state: PbftState,
  body: StatementBody,
  attachments: Partial<UnsentStatement['attachments']> = {},
): void {
  const statement = encodeStatement(state.validationParameters.domain, {
    member: state.self,
    body,
  });
  state.unsentStatements.add({
    body,
    statement,
    signature: null,
    attachments: {
      batch: attachments.batch ?? null,
      proposalSignature: attachments.proposalSignature ?? null,
    },
    // A request is not a vote, so it need not wait for the disk.
    requiredWriteToken: body.type === 'request' ? 0 : state.lastWriteToken,
  });
}

export function onSigned(state: PbftState, id: number, signature: Uint8Array): void {
  const pending = state.unsentStatements.find(id);
  if (pending === null) return;
  pending.signature = signature;
  state.verifier.cacheVerified({ member: state.self, statement: pending.statement, signature });
  if (pending.body.type === 'newView') {
    // Persist the NEW-VIEW message before sending it. Signing a different one for this view after a
    // crash would be equivocation.
    state.unsentNewView = { statement: pending.statement, signature };
    state.persist({ type: 'entered', newView: state.unsentNewView });
    pending.requiredWriteToken = state.lastWriteToken;
  }
  broadcastReadyStatements(state);
}

export function onPersisted(state: PbftState, token: number): void {
  state.durableWriteToken = token;
  broadcastReadyStatements(state);
}

function broadcastReadyStatements(state: PbftState): void {
  for (const { body, statement, signature, attachments } of state.unsentStatements.takeReady(
    state.durableWriteToken,
  )) {
    if (signature === null || isObsolete(state, body)) continue;
    const { batch, proposalSignature } = attachments;
    const message: StatementMessage = {
      type: 'statement',
      signed: { statement, signature },
      batch,
      proposalSignature,
    };
    state.sendToOthers(message);
    state.loopbackStatements.push({ body, message });
  }
}

/**
 * Whether an outgoing message is obsolete, because the view changed while it was waiting to be
 * signed or for a disk write.
 */
function isObsolete({ view, isViewActive }: PbftState, body: StatementBody): boolean {
  switch (body.type) {
    case 'request':
    case 'checkpoint':
      return false;
    case 'viewChange':
    case 'newView':
      return body.view !== view || isViewActive;
    default:
      return body.vote.view !== view || !isViewActive;
  }
}
