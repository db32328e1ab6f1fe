/** Adds to a member of the cluster what it has published, and whether its release is older. */
import type { GroupMember } from '../../ports/group/group.ts';
import type { NodeView } from '../view/view.ts';

const VERSION_COLLATOR = new Intl.Collator('en', { numeric: true });

export function withHostRecord(
  member: GroupMember,
  view: Pick<NodeView, 'hostRecordOf'>,
  self: string,
): GroupMember {
  const record = view.hostRecordOf(member.host);
  const [memberVersion, localVersion] = [record, view.hostRecordOf(self)].map(
    (each) => each?.versions['dwcp'],
  );
  const runsOlderRelease =
    memberVersion !== undefined &&
    localVersion !== undefined &&
    VERSION_COLLATOR.compare(sortKeyOf(memberVersion), sortKeyOf(localVersion)) < 0;
  return { ...member, record, ...(runsOlderRelease && { isOlder: runsOlderRelease }) };
}

/** Sorts a version such as 0.4.0-dev before its release: the collator puts a hyphen before a dot. */
function sortKeyOf(version: string): string {
  return `${version}.`;
}
