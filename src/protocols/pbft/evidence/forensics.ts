/**
 * A fork: two honest members ran different batches at one place. A fork takes more liars than the group was made for,
 * and what honest members hold names that many. The quorum that committed the older batch shares them with a quorum that
 *
 *   committed another batch in the same view,
 *   or prepared another batch in the same view, whose certificate a later view took over,
 *   or founded a later view without the committed batch.
 */
import type { SignatureCheck } from '../../../ports/group/signatures.ts';
import { certificateChecks, checkOf, viewChangesIn } from '../certificate.ts';
import { decodeStatement } from '../statement.ts';
import type { Certificate, Conviction, Signed, Vote } from '../types.ts';
import { type Court, isContradiction, judge } from './evidence.ts';

/** `first` and `second` are certificates of COMMITs. `newViews` are all that honest members have entered. */
export function culprits(
  court: Court,
  first: Certificate,
  second: Certificate,
  newViews: readonly Signed[],
): readonly Conviction[] {
  const [older, newer] = first.vote.view <= second.vote.view ? [first, second] : [second, first];
  const words = [
    ...certificateChecks(court, newer, 'commit'),
    ...newViews.flatMap((newView) => wordsAgainst(court, older.vote, newView)),
  ];
  return certificateChecks(court, older, 'commit').flatMap((commit) =>
    words
      .filter(({ member }) => member === commit.member)
      .flatMap((word) => judge(court, [commit, word]) ?? []),
  );
}

/** The VIEW-CHANGEs of a later view, and the votes in them for a rival of `committed`. */
function wordsAgainst(court: Court, committed: Vote, newView: Signed): readonly SignatureCheck[] {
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
