/** A host agent that uses documents shares its cluster with agents of an earlier release. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../util/until.ts';
import { Group } from './group.ts';
import { releaseProgram } from './release.ts';

const OLD_HOSTS = ['host-a', 'host-b'] as const;
const PATIENT = { timeoutMs: 120_000 };

for (const release of ['3fe6deb', '35eca741']) {
  test(`the documents API is refused until the last host on release ${release} is upgraded`, async (context) => {
    const program = releaseProgram(release);
    if (typeof program !== 'string') return context.skip(program.whyNot);
    const group = await Group.onSaved('group.tar.gz');
    context.after(() => group.close());
    await Promise.all(OLD_HOSTS.map((host) => group.start(host, program)));
    await using node = await group.embed('host-c');
    const documents = node.documents('notes', { parse: Number });

    const refused = { code: 'ERR_DWCP_UNSUPPORTED', message: /runs on host-a, host-b$/ };
    await assert.rejects(documents.put('x', 1, PATIENT), refused);
    await assert.rejects(documents.get('x', PATIENT), refused);
    for (const host of OLD_HOSTS) {
      await group.stop(host);
      await group.start(host);
    }
    await until(() => node.group().cluster?.identity, 'the cluster is upgraded');
    const revision = await documents.put('x', 2, { ...PATIENT, ifRevision: 0 });
    assert.deepEqual(await documents.list(PATIENT), [{ name: 'x', value: 2, revision }]);
  });
}
