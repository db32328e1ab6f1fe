/**
 * After the worst: two honest members ran different batches at one place. That takes more liars than the
 * group was made for, and the certificates that both of them hold name enough of them. Within a view
 * these are the members that committed both batches; across views those whose VIEW-CHANGE forgot the
 * first one, so that another could take its place.
 */
import { viewChangesIn } from '../certificate.ts';
import { decodeStatement, voteStatement } from '../statement.ts';
import type { Certificate, Conviction, MemberSignature, Signed } from '../types.ts';
import { type Court, judge } from './evidence.ts';

/** `newViews`: all that anybody honest has seen. */
export function culprits(
  court: Court,
  first: Certificate,
  second: Certificate,
  newViews: readonly Signed[],
): readonly Conviction[] {
  const [older, newer] = first.vote.view <= second.vote.view ? [first, second] : [second, first];
  const commitBy = ({ member, signature }: MemberSignature, { vote }: Certificate): Signed => {
    return { statement: voteStatement(court.domain, member, 'commit', vote), signature };
  };
  const pairs: (readonly Signed[])[] = [];
  for (const signer of older.signatures) {
    const commit = commitBy(signer, older);
    const again = newer.signatures.find(({ member }) => member === signer.member);
    if (again !== undefined) pairs.push([commit, commitBy(again, newer)]);
    for (const viewChange of viewChangesOf(court, signer.member, newViews)) {
      pairs.push([commit, viewChange]);
    }
  }
  return pairs.map((pair) => judge(court, pair)).filter((conviction) => conviction !== null);
}

function viewChangesOf(
  court: Court,
  member: number,
  newViews: readonly Signed[],
): readonly Signed[] {
  return newViews.flatMap(({ statement }) => {
    const body = decodeStatement(court.domain, statement)?.body;
    if (body?.type !== 'newView') return [];
    const all = viewChangesIn(body.view, body.viewChanges, court) ?? [];
    return all.filter((each) => each.member === member).map(({ signed }) => signed);
  });
}
