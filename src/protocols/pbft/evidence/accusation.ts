/** Detects replicas that signed contradictory messages, and shares the proof with the others. */

import { isEqual } from '../../../util/equal-bytes.ts';
import { signatureCheckOf } from '../certificate.ts';
import { primaryOf } from '../primary.ts';
import type { PbftState } from '../state.ts';
import { voteStatement } from '../statement.ts';
import type { Body, MemberId, Signed, StatementMessage, Vote } from '../types.ts';
import { leaveView } from '../views/view-change.ts';
import { type EvidenceContext, evaluateProof } from './evidence.ts';

/**
 * Checks whether the signed messages in `proof` prove their signer faulty. If so, reports it and
 * broadcasts them. The caller must already have verified every signature, including nested ones,
 * and lists those that failed in `forged`.
 */
export function accuse(
  state: PbftState,
  proof: readonly Signed[],
  forged: readonly Signed[] = [],
): void {
  const context: EvidenceContext = {
    nullDigest: state.nullDigest,
    isSigned: ({ statement, signature }) =>
      !forged.some(
        (each) => isEqual(each.signature, signature) && isEqual(each.statement, statement),
      ),
    ...state.rules,
  };
  const conviction = evaluateProof(context, proof);
  if (conviction === null) return;
  const { accused, offence } = conviction;
  const name = `${accused} ${offence}`;
  if (state.reportedOffences.has(name)) return;
  state.reportedOffences.add(name);
  state.emit({ type: 'convicted', conviction });
  // Broadcast the proof, because the faulty replica may have shown the others only one half of it.
  for (const signed of proof) {
    state.sendToOthers({ type: 'said', signed, batch: null, proposalSignature: null });
  }
  if (state.active && accused === state.primary) {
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
  body: Body,
  { signed, proposalSignature }: StatementMessage,
): void {
  if (body.type !== 'prePrepare' && body.type !== 'prepare') return;
  const { vote } = body;
  const member = primaryOf(vote.view, state.members);
  const claim =
    body.type === 'prePrepare'
      ? signed
      : attributedStatement(state, member, vote, proposalSignature);
  if (claim === null || member === state.self) return;
  const { newView, order, view } = state;
  const ordered = vote.view === view ? order?.digests.get(vote.sequence) : undefined;
  const isDisorderly = ordered !== undefined && ordered !== vote.digest;
  const others = [
    state.equivocationDetector.findConflictingProposal(vote, claim),
    isDisorderly ? newView : null,
  ].filter((other) => other !== null);
  for (const other of others) {
    const ofClaim = signatureCheckOf(member, claim);
    state.verifier.verify(from, [signatureCheckOf(member, other), ofClaim], (forged) => {
      if (forged.length === 0) accuse(state, [other, claim]);
      // The proposal that we had stored was forged. Replace it with this genuine one, so that a
      // later conflicting proposal can still be proven.
      else if (!forged.includes(ofClaim)) state.equivocationDetector.replaceProposal(vote, claim);
    });
  }
}

function attributedStatement(
  state: PbftState,
  member: MemberId,
  vote: Vote,
  signature: Uint8Array | null,
): Signed | null {
  if (signature === null) return null;
  return { statement: voteStatement(state.rules.domain, member, 'prePrepare', vote), signature };
}
