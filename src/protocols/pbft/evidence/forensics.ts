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
import { certificateChecks, checkOf, viewChangesIn } from '../certificate.ts';
import { decodeStatement } from '../statement.ts';
import type { Certificate, Conviction, Signed, Vote } from '../types.ts';
import { type Court, isContradiction, judge } from './evidence.ts';

/**
 * Returns the replicas that are provably faulty, given two conflicting commit certificates for one
 * sequence number. `newViews` must hold every NEW-VIEW that a correct replica accepted.
 */
export function culprits(
  court: Court,
  first: Certificate,
  second: Certificate,
  newViews: readonly Signed[],
): readonly Conviction[] {
  const [older, newer] = first.vote.view <= second.vote.view ? [first, second] : [second, first];
  const words = [
    ...certificateChecks(court, newer, 'commit'),
    ...newViews.flatMap((newView) => statementsAgainst(court, older.vote, newView)),
  ];
  return certificateChecks(court, older, 'commit').flatMap((commit) =>
    words
      .filter(({ member }) => member === commit.member)
      .flatMap((signed) => judge(court, [commit, signed]) ?? []),
  );
}

/** The VIEW-CHANGEs in a later NEW-VIEW, and the votes in them that conflict with `committed`. */
function statementsAgainst(
  court: Court,
  committed: Vote,
  newView: Signed,
): readonly SignatureCheck[] {
  const body = decodeStatement(court.domain, newView.statement)?.body;
  if (body?.type !== 'newView' || body.view <= committed.view) return [];
  const viewChanges = viewChangesIn(body.view, body.viewChanges, court) ?? [];
  return viewChanges.flatMap(({ member, signed, viewChange }) => [
    checkOf(member, signed),
    ...viewChange.prepared
      .filter(({ vote }) => isContradiction(vote, committed))
      .flatMap((rival) => certificateChecks(court, rival, 'prepare')),
  ]);
}
