/** Detects replicas that signed contradictory messages, and shares the proof with the others. */

import { areBytesEqual } from '../../../util/equal-bytes.ts';
import { signatureCheckOf } from '../certificate.ts';
import { primaryOf } from '../primary.ts';
import type { PbftState } from '../state.ts';
import { encodeVoteStatement } from '../statement.ts';
import type { MemberId, SignedStatement, StatementBody, StatementMessage, Vote } from '../types.ts';
import { leaveView } from '../views/view-change.ts';
import { type EvidenceContext, evaluateFaultProof } from './evidence.ts';

/**
 * Checks whether the signed messages in `proof` prove their signer faulty. If so, reports it and
 * broadcasts them. The caller must already have verified every signature, including nested ones,
 * and lists those that failed in `forged`.
 */
export function reportIfProvenFaulty(
  state: PbftState,
  proof: readonly SignedStatement[],
  forged: readonly SignedStatement[] = [],
): void {
  const context: EvidenceContext = {
    nullDigest: state.nullDigest,
    isSignatureValid: ({ statement, signature }) =>
      !forged.some(
        (each) =>
          areBytesEqual(each.signature, signature) && areBytesEqual(each.statement, statement),
      ),
    ...state.validationParameters,
  };
  const conviction = evaluateFaultProof(context, proof);
  if (conviction === null) return;
  const { accused, offence } = conviction;
  const offenceKey = `${accused} ${offence}`;
  if (state.reportedOffences.has(offenceKey)) return;
  state.reportedOffences.add(offenceKey);
  state.emit({ type: 'convicted', conviction });
  // Broadcast the proof, because the faulty replica may have shown the others only one half of it.
  for (const signed of proof) {
    state.sendToOthers({ type: 'statement', signed, batch: null, proposalSignature: null });
  }
  if (state.isViewActive && accused === state.primary) {
    leaveView(state, state.view + 1, `its primary is proven faulty: ${offence}`);
  }
}

/**
 * Detects a primary that proposes two different batches for one sequence number. Compares a
 * PRE-PREPARE, received directly or attached to a backup's PREPARE, with the primary's earlier
 * ones.
 */
export function checkForConflictingProposal(
  state: PbftState,
  from: MemberId,
  body: StatementBody,
  { signed, proposalSignature }: StatementMessage,
): void {
  if (body.type !== 'prePrepare' && body.type !== 'prepare') return;
  const { vote } = body;
  const member = primaryOf(vote.view, state.members);
  const proposal =
    body.type === 'prePrepare'
      ? signed
      : reconstructSignedPrePrepare(state, member, vote, proposalSignature);
  if (proposal === null || member === state.self) return;
  const { newView, newViewOrder, view } = state;
  const carriedOverDigest =
    vote.view === view ? newViewOrder?.digests.get(vote.sequence) : undefined;
  const contradictsNewView = carriedOverDigest !== undefined && carriedOverDigest !== vote.digest;
  const conflictingStatements = [
    state.equivocationDetector.findConflictingProposal(vote, proposal),
    contradictsNewView ? newView : null,
  ].filter((other) => other !== null);
  for (const other of conflictingStatements) {
    const proposalCheck = signatureCheckOf(member, proposal);
    state.verifier.verify(from, [signatureCheckOf(member, other), proposalCheck], (forged) => {
      if (forged.length === 0) reportIfProvenFaulty(state, [other, proposal]);
      // The proposal that we had stored was forged. Replace it with this genuine one, so that a
      // later conflicting proposal can still be proven.
      else if (!forged.includes(proposalCheck))
        state.equivocationDetector.replaceUnverifiedProposal(vote, proposal);
    });
  }
}

function reconstructSignedPrePrepare(
  state: PbftState,
  member: MemberId,
  vote: Vote,
  signature: Uint8Array | null,
): SignedStatement | null {
  if (signature === null) return null;
  return {
    statement: encodeVoteStatement(state.validationParameters.domain, member, 'prePrepare', vote),
    signature,
  };
}
