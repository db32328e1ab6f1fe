/**
 * Three hosts start on data directories that release 3fe6deb wrote. They must continue where they
 * stopped and lose no VM.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import type { GroupView, VmOwner } from '../../src/api.ts';
import { until } from '../util/until.ts';
import { Group } from './group.ts';

interface Saved {
  readonly owners: readonly VmOwner[];
  readonly log: GroupView;
}

/**
 * Ignore the `last-` VMs. They were registered only to make sure that earlier entries reached every
 * log.
 */
function told({ owners }: AgentStatus): readonly VmOwner[] {
  return owners.filter(({ vm }) => !vm.startsWith('last-'));
}

test("three hosts started on an earlier release's data directories form a cluster with the same owners and epochs", async (context) => {
  const saved = JSON.parse(
    readFileSync(new URL('../../../test/compat/saved/group.json', import.meta.url), 'utf8'),
  ) as Saved;
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());

  await group.start('host-b');
  const alone = await until(async () => {
    const status = await group.status('host-b');
    return told(status).length === 0 ? null : status;
  }, 'host-b reads its log');
  assert.deepEqual(told(alone), saved.owners, 'one host alone knows them from its own log');
  assert.deepEqual(alone.group.voters, saved.log.voters);
  assert.ok(alone.group.commitIndex >= saved.log.commitIndex);

  await Promise.all([group.start('host-a'), group.start('host-c')]);
  const together = await until(async () => {
    const status = await group.status('host-a');
    // A host that has just found its leader may not have applied its log yet.
    const hasApplied = status.group.appliedIndex >= saved.log.commitIndex;
    return hasApplied && status.peers.every(({ connected }) => connected) ? status : null;
  }, 'a leader and all links');
  // The VMs' processes are gone, so each host eventually removes its own VMs from the log once it
  // has a quorum.
  for (const owner of told(together)) {
    assert.deepEqual(
      owner,
      saved.owners.find(({ vm }) => vm === owner.vm),
    );
  }
  // A link may come up before it has received its stored mode policy.
  const isPinned = ({ peers }: AgentStatus): boolean =>
    peers.find(({ id }) => id === 'host-b')?.modePolicy === 'internet';
  await until(
    async () => isPinned(together) || isPinned(await group.status('host-a')) || null,
    'what an operator pinned stays',
  );
});
