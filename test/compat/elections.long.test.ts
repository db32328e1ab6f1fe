/** A host agent that calls `elect` shares its cluster with agents that know no leases. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Term } from '../../src/index.ts';
import { until } from '../util/until.ts';
import { Group } from './group.ts';
import { releaseProgram } from './release.ts';

const OLD_HOSTS = ['host-a', 'host-b'] as const;
const PATIENT = { timeoutMs: 120_000 };

test('elect waits until the last host on release 5b17db69 is upgraded, and a downgrade is then refused', async (context) => {
  const program = releaseProgram('5b17db69');
  if (typeof program !== 'string') return context.skip(program.whyNot);
  const group = await Group.onSaved('group.tar.gz');
  context.after(() => group.close());
  await Promise.all(OLD_HOSTS.map((host) => group.start(host, program)));
  await using node = await group.embed('host-c');
  const documents = node.documents('notes', { parse: Number });
  const terms: Term[] = [];
  void node.elect('job', { ttlMs: 600_000 }, (term) => void terms.push(term));
  const cluster = await until(() => node.group().cluster?.identity, 'the cluster has an id');

  const forged = { ...PATIENT, ifHeld: { name: 'job', token: 1, cluster } };
  await assert.rejects(documents.put('x', 1, forged), { code: 'ERR_DWCP_LEASE_LOST' });
  await documents.put('x', 2, { ...PATIENT, ifRevision: 0 });
  for (const [at, host] of OLD_HOSTS.entries()) {
    const rest = `has run on ${OLD_HOSTS.slice(at).join(', ')}.`;
    await until(() => node.warnings().some((text) => text.includes(rest)), rest);
    assert.equal(terms.length, 0);
    await group.stop(host);
    await group.start(host);
  }
  const { lease } = await until(() => terms[0], 'the first term');
  await documents.put('x', 3, { ...PATIENT, ifHeld: lease });
  assert.ok(!node.warnings().some((text) => text.includes('elections')));

  await node.stop();
  const { status, stderr } = await group.refusedStart('host-c', program);
  assert.notEqual(status, 0);
  assert.match(stderr, /owner\/founders/);
});
