/** A host agent with actors shares its cluster with agents of an earlier release. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { faultsOf, notesOf, probe } from '../conformance/embedder/probe-actor.ts';
import { until } from '../util/until.ts';
import { Group } from './group.ts';
import { releaseProgram } from './release.ts';

test('an actor message to a host on release 35eca741 fails with an error naming the host, until it is upgraded', async (context) => {
  const program = releaseProgram('35eca741');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());
  await group.start('host-a', program);
  await using node = await group.embed('host-c', { actors: [probe] });
  const faults = faultsOf(node);
  const isLinked = () => node.peers().some(({ connected }) => connected);
  await until(() => isLinked() && node.group().leader, 'both releases elect a leader');

  const older = {
    code: 'ERR_DWCP_FEATURE',
    message: /on host-a failed: .* a release before 0\.2\.0/,
  };
  await assert.rejects(notesOf(node, 'host-a'), older);
  node.actor(probe, 'host-a').tell({ verb: 'echo' });
  await until(() => faults.some(({ code }) => code === older.code));

  await group.stop('host-a');
  await until(() => !isLinked());
  await group.start('host-a');
  await until(isLinked);
  await assert.rejects(notesOf(node, 'host-a'), { code: 'ERR_DWCP_NO_HANDLER' });
});
