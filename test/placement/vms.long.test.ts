/** The lifecycle of a defined VM on three real agents. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { NO_RULES } from '../../src/ports/placement.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const VM = 'Web Server 01';
let cluster: DemoCluster;
const at = (host: string) => clientOf(cluster, host);

before(async () => {
  cluster = await startCluster({
    settings: { group: { electionMs: 500 } },
    settingsOf: (_, host) => ({ labels: { site: host === 'a' ? 'office' : 'hall' } }),
  });
  await at('b').defineVm(VM, { kind: 'memory', memoryBytes: 2 ** 22, dirtyBytesPerSec: 0 });
});

after(() => cluster.stop());

test("only one of two concurrent starts of a VM succeeds, and another host's agent can stop the VM", async () => {
  const starts = await Promise.allSettled([at('a').startVm(VM, 'b'), at('c').startVm(VM, 'c')]);
  const hosts = starts.flatMap((start) => (start.status === 'fulfilled' ? start.value : []));
  assert.equal(hosts.length, 1);
  await until(async () => (await at('a').status()).owners.length === 1, 'a knows the owner');
  assert.equal(await at('a').stopVm(VM), hosts[0]);
  assert.deepEqual([...(await at('b').guests()), ...(await at('c').guests())], []);
});

test('the VM of a dead host starts on a host that its placement rules allow, but only after the operator claims it', async () => {
  await at('a').setRules(VM, { ...NO_RULES, requires: { site: ['hall'] } });
  await assert.rejects(
    at('a').startVm(VM, 'a'),
    /because of the placement rules: require site=hall/,
  );
  await at('a').startVm(VM, 'b');
  const [guest] = await at('b').guests();
  assert.ok(guest);
  await cluster.crash('b');
  process.kill(guest.pid, 'SIGKILL');
  await until(async () => {
    const { group, peers } = await at('a').status();
    return (group.leader ?? 'b') !== 'b' && peers.some(({ connected }) => !connected);
  }, 'a and c go on without b');
  await assert.rejects(at('a').startVm(VM), { code: 'ERR_DWCP_NOT_OWNER' });
  await at('a').claim(VM);
  assert.equal(await at('a').startVm(VM), 'c');
  const [again] = await at('c').guests();
  assert.ok(again?.state === 'running' && again.epoch > guest.epoch);
});

test('a host that was down learns after its restart that a VM definition was deleted', async () => {
  await at('a').defineVm(VM, null);
  await cluster.restart('b');
  await until(
    async () =>
      (
        await at('b')
          .definedVms()
          .catch(() => null)
      )?.length === 0,
    'b forgets',
  );
  await assert.rejects(at('a').startVm(VM), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
});
