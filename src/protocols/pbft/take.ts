/** Dispatches a verified statement, a peer's or our own, to its handler. */

import { settleRequests } from './execution.ts';
import { ownProposalSigned, takeCommit, takePrepare, takeProposal } from './ordering.ts';
import { takeCheckpointVote } from './recovery/checkpoint.ts';
import type { PbftState } from './state.ts';
import type { Body, MemberId, Request, Said, VoteType } from './types.ts';
import { takeNewView } from './views/new-view.ts';
import { takeViewChange } from './views/view-change.ts';

export function take(state: PbftState, member: MemberId, body: Body, said: Said): void {
  const { signed } = said;
  switch (body.type) {
    case 'request':
      return takeRequest(state, member, body, said);
    case 'viewChange':
      return takeViewChange(state, { member, viewChange: body, signed });
    case 'newView':
      return takeNewView(state, body.view, body.viewChanges, signed);
    default:
      return takeVote(state, member, body, signed.signature);
  }
}

function takeVote(
  state: PbftState,
  member: MemberId,
  { type, vote }: Extract<Body, { readonly type: VoteType }>,
  signature: Uint8Array,
): void {
  switch (type) {
    case 'prePrepare':
      if (member === state.self) return ownProposalSigned(state, vote, signature);
      return takeProposal(state, { vote, signature });
    case 'prepare':
      return takePrepare(state, member, vote, signature);
    case 'commit':
      return takeCommit(state, member, vote, signature);
    case 'checkpoint':
      return takeCheckpointVote(state, member, vote, signature);
  }
}

/** Keeps only each host's latest request: a host asks again only after getting its answers. */
function takeRequest(state: PbftState, member: MemberId, request: Request, said: Said): void {
  const { own } = state;
  if (member === state.self && own.outstanding?.number === request.number) {
    own.outstanding.said = said;
    settleRequests(state);
  }
  const known = state.pending.get(member)?.request.number ?? 0;
  if (request.number <= known || state.machine.isServed(member, request)) return;
  state.pending.delete(member);
  state.pending.set(member, { request, signed: said.signed, sinceUs: state.nowUs, proposedIn: 0 });
}
