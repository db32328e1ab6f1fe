/** Adds to a member of the cluster what it has published, and whether its release is older. */
import type { GroupMember } from '../../ports/group/group.ts';
import type { NodeView } from '../view/view.ts';

const VERSION_COLLATOR = new Intl.Collator('en', { numeric: true });

export function withHostRecord(
  member: GroupMember,
  view: Pick<NodeView, 'hostRecordOf' | 'links'>,
  self: string,
  predatesDataFormat3: boolean,
): GroupMember {
  const record = view.hostRecordOf(member.host);
  if (predatesDataFormat3) {
    // The first release answers no probes, so its link is the only sign of life.
    const health = view.links.has(member.host) ? 'alive' : member.health;
    return { ...member, record, health, isOlder: true };
  }
  const [memberVersion, localVersion] = [record, view.hostRecordOf(self)].map(
    (each) => each?.versions['dwcp'],
  );
  const runsOlderRelease =
    memberVersion !== undefined &&
    localVersion !== undefined &&
    VERSION_COLLATOR.compare(memberVersion, localVersion) < 0;
  return { ...member, record, ...(runsOlderRelease && { isOlder: runsOlderRelease }) };
}
