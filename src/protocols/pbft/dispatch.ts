/** Dispatches a verified statement, a peer's or our own, to its handler. */

import { settleExecutedRequests } from './execution.ts';
import { onCommit, onOwnProposalSigned, onPrePrepare, onPrepare } from './ordering.ts';
import { onCheckpointVote } from './recovery/checkpoint.ts';
import type { PbftState } from './state.ts';
import type { MemberId, Request, StatementBody, StatementMessage, VoteType } from './types.ts';
import { onNewView } from './views/new-view.ts';
import { onViewChange } from './views/view-change.ts';

export function dispatchStatement(
  state: PbftState,
  member: MemberId,
  body: StatementBody,
  message: StatementMessage,
): void {
  const { signed } = message;
  switch (body.type) {
    case 'request':
      return onRequest(state, member, body, message);
    case 'viewChange':
      return onViewChange(state, { member, viewChange: body, signed });
    case 'newView':
      return onNewView(state, body.view, body.viewChanges, signed);
    default:
      return onVote(state, member, body, signed.signature);
  }
}

function onVote(
  state: PbftState,
  member: MemberId,
  { type, vote }: Extract<StatementBody, { readonly type: VoteType }>,
  signature: Uint8Array,
): void {
  switch (type) {
    case 'prePrepare':
      if (member === state.self) return onOwnProposalSigned(state, vote, signature);
      return onPrePrepare(state, { vote, signature });
    case 'prepare':
      return onPrepare(state, member, vote, signature);
    case 'commit':
      return onCommit(state, member, vote, signature);
    case 'checkpoint':
      return onCheckpointVote(state, member, vote, signature);
  }
}

/** Keeps only each host's latest request: a host asks again only after getting its answers. */
function onRequest(
  state: PbftState,
  member: MemberId,
  request: Request,
  message: StatementMessage,
): void {
  const { ownRequests } = state;
  if (member === state.self && ownRequests.outstandingRequest?.number === request.number) {
    ownRequests.outstandingRequest.message = message;
    settleExecutedRequests(state);
  }
  const pendingRequestNumber = state.pendingRequests.get(member)?.request.number ?? 0;
  if (request.number <= pendingRequestNumber || state.machine.isExecuted(member, request)) return;
  state.pendingRequests.delete(member);
  state.pendingRequests.set(member, {
    request,
    signed: message.signed,
    sinceUs: state.nowUs,
    proposedInView: 0,
  });
}
