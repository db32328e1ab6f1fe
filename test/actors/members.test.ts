import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withHostRecord } from '../../src/actors/assembly/members.ts';
import type { GroupMember } from '../../src/ports/group/group.ts';

const SUSPECT = { host: 'b', health: 'suspect' } as GroupMember;

/** Member b as host a sees it. */
function seen(version: string | null, ownVersion = '0.10.0'): GroupMember {
  const hostRecordOf = (host: string) => {
    const dwcp = host === 'a' ? ownVersion : version;
    return dwcp === null ? null : { versions: { dwcp } };
  };
  return withHostRecord(SUSPECT, { hostRecordOf } as never, 'a');
}

test("a member is marked as older only if its version is numerically lower than this host's", () => {
  const older = ['0.9.0', '0.10.0', '0.11.0', null].filter((version) => seen(version).isOlder);
  assert.deepEqual(older, ['0.9.0']);
  assert.equal(seen('0.9.0').health, 'suspect');
});

test('a development version is older than its release, and newer than the release before', () => {
  const versions = ['0.3.0', '0.4.0-dev', '0.4.0'];
  const olderThan = (own: string) => versions.filter((version) => seen(version, own).isOlder);
  assert.deepEqual(versions.map(olderThan), [[], ['0.3.0'], ['0.3.0', '0.4.0-dev']]);
});
