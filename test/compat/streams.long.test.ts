import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Group } from './group.ts';
import { releaseProgram } from './release.ts';

test('opening a stream to a host on release 35eca741 fails as soon as the link is up', async (context) => {
  const program = releaseProgram('35eca741');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());
  await group.start('host-a', program);
  await using node = await group.embed('host-c');
  const older = { code: 'ERR_DWCP_FEATURE', message: /host-a runs a release before 0\.2\.0/ };
  await assert.rejects(node.streams.open('host-a', 'x', { timeoutMs: 120_000 }), older);
  await assert.rejects(node.streams.open('host-a', 'x'), older);
});
