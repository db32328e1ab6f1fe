/** Changes to a running cluster: hosts join, become voters, are replaced and leave. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { memoryGuest } from '../../src/index.ts';
import { until } from '../util/until.ts';
import { Fleet } from './fleet.ts';

const fleet = new Fleet(['a', 'b', 'c', 'd'], ['a', 'b', 'c']);

before(async () => {
  await Promise.all(['a', 'b', 'c', 'd'].map((name) => fleet.start(name)));
});

after(() => {
  for (const { pid } of fleet.node('d').guests()) process.kill(pid, 'SIGKILL');
  return fleet.end();
});

test('a host that is not an initial voter joins the cluster and replicates its log as a non-voter', async () => {
  const [a, d] = [fleet.node('a'), fleet.node('d')];
  await until(() => a.groupMembers().length === 4, 'd joined');
  assert.deepEqual(
    a.groupMembers().map(({ host, vote }) => [host, vote]),
    [
      ['a', 'yes'],
      ['b', 'yes'],
      ['c', 'yes'],
      ['d', 'no'],
    ],
  );
  await a.adopt(memoryGuest({ name: 'vm1', memoryBytes: 2 ** 20 }));
  await until(() => d.owners().length === 1, 'd hears of the VM');
  assert.deepEqual(d.owners(), a.owners());
  assert.deepEqual(d.group().voters, ['a', 'b', 'c']);
});

test('a VM migrates to a non-voting host', async () => {
  const [a, d] = [fleet.node('a'), fleet.node('d')];
  await until(() => a.peers().find(({ id }) => id === 'd')?.connected === true, 'd is connected');
  const receipt = await a.migrate('vm1', { to: 'd' }).done;
  assert.equal(receipt.to, 'd');
  assert.deepEqual(
    d.owners().map(({ owner }) => owner),
    ['d'],
  );
});

test('the signed host record of the non-voter reports its new VM to the other hosts', async () => {
  const record = () => fleet.node('b').groupMembers().at(-1)?.record;
  await until(() => record()?.guests === 1, 'b holds the new record of d');
  assert.equal(record()?.guestBytes, 2 ** 20);
  assert.equal(record()?.versions['node'], process.versions.node);
});

test('a failed voter is replaced by promoting a learner', async () => {
  const a = fleet.node('a');
  await fleet.stop('c');
  await until(() => ![null, 'c'].includes(a.group().leader), 'a host that runs leads');
  const members = await a.changeGroup({ type: 'replace', host: 'c', by: 'd' });
  assert.deepEqual(
    members.map(({ host, vote }) => [host, vote]),
    [
      ['a', 'yes'],
      ['b', 'yes'],
      ['d', 'yes'],
    ],
  );
  assert.deepEqual(a.group().voters, ['a', 'b', 'd']);
  await until(() => fleet.node('d').group().voters.join() === 'a,b,d', 'd votes');
});
