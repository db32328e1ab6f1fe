import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withHostRecord } from '../../src/actors/assembly/members.ts';
import { wouldStartUnconfirmedVms } from '../../src/actors/recovery/commands.ts';
import type { GroupMember } from '../../src/ports/group/group.ts';

const SUSPECT = { host: 'b', health: 'suspect' } as GroupMember;

/** Host a runs 0.10.0, and has a link to b. */
function seen(version: string | null, predatesFormat = false): GroupMember {
  const hostRecordOf = (host: string) => {
    const dwcp = host === 'a' ? '0.10.0' : version;
    return dwcp === null ? null : { versions: { dwcp } };
  };
  return withHostRecord(
    SUSPECT,
    { hostRecordOf, links: new Map([['b', {}]]) } as never,
    'a',
    predatesFormat,
  );
}

test("a member is marked as older only if its version is numerically lower than this host's", () => {
  const older = ['0.9.0', '0.10.0', '0.11.0', null].filter((version) => seen(version).isOlder);
  assert.deepEqual(older, ['0.9.0']);
  assert.equal(seen('0.9.0').health, 'suspect');
});

test('a connected host that runs the first release is shown as older and alive, not as suspect', () => {
  const { health, isOlder } = seen(null, true);
  assert.deepEqual({ health, isOlder }, { health: 'alive', isOlder: true });
});

test('restoring a backup is blocked only by hosts older than 0.2.0, which would start restored VMs unconfirmed', () => {
  const members = [seen(null, true), seen('0.1.0'), seen('0.2.0'), seen('0.10.0'), seen(null)];
  assert.deepEqual(members.map(wouldStartUnconfirmedVms), [true, true, false, false, false]);
});
