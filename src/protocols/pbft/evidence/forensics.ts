/**
 * Finds the faulty replicas after a fork, in which two correct replicas executed different batches
 * at one sequence number. A fork takes more than f faulty replicas, and the correct replicas'
 * records identify that many. They are in both the quorum that committed the older batch and a
 * quorum that:
 *
 * - committed another batch in the same view, or
 * - prepared another batch in the same view, whose certificate a later view adopted, or
 * - started a later view without the committed batch.
 */
import type { SignatureCheck } from '../../../ports/group/signatures.ts';
import { certificateSignatureChecks, decodeViewChanges, signatureCheckOf } from '../certificate.ts';
import { decodeStatement } from '../statement.ts';
import type { Certificate, Conviction, SignedStatement, Vote } from '../types.ts';
import { type EvidenceContext, evaluateFaultProof, isContradiction } from './evidence.ts';

/**
 * Returns the replicas that are provably faulty, given two conflicting commit certificates for one
 * sequence number. `newViews` must hold every NEW-VIEW that a correct replica accepted.
 */
export function findFaultyReplicas(
  context: EvidenceContext,
  first: Certificate,
  second: Certificate,
  newViews: readonly SignedStatement[],
): readonly Conviction[] {
  const [older, newer] = first.vote.view <= second.vote.view ? [first, second] : [second, first];
  const statements = [
    ...certificateSignatureChecks(context, newer, 'commit'),
    ...newViews.flatMap((newView) => incriminatingStatements(context, older.vote, newView)),
  ];
  return certificateSignatureChecks(context, older, 'commit').flatMap((commit) =>
    statements
      .filter(({ member }) => member === commit.member)
      .flatMap((signed) => evaluateFaultProof(context, [commit, signed]) ?? []),
  );
}

/**
 * The VIEW-CHANGEs in a later NEW-VIEW, and the votes in them that conflict with `committedVote`.
 */
function incriminatingStatements(
  context: EvidenceContext,
  committedVote: Vote,
  newView: SignedStatement,
): readonly SignatureCheck[] {
  const body = decodeStatement(context.domain, newView.statement)?.body;
  if (body?.type !== 'newView' || body.view <= committedVote.view) return [];
  const viewChanges = decodeViewChanges(body.view, body.viewChanges, context) ?? [];
  return viewChanges.flatMap(({ member, signed, viewChange }) => [
    signatureCheckOf(member, signed),
    ...viewChange.prepared
      .filter(({ vote }) => isContradiction(vote, committedVote))
      .flatMap((conflictingCertificate) =>
        certificateSignatureChecks(context, conflictingCertificate, 'prepare'),
      ),
  ]);
}
