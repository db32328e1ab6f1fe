/**
 * Real agents on Linux's own NFS. Each host is a client of its own, with its own page cache, locks
 * and lease. The guest checks its disk. Run it with `npm run test:nfs`.
 */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { clientOf, settled } from '../../util/cluster.ts';
import { setCable } from './clients.ts';
import { NfsSite } from './site.ts';

/** A dead host's lock lasts as long as its lease, so fencing has to wait longer. */
const LEASE_SEC = 10;
let site: NfsSite;

before(async () => {
  const isOff = ['test', '-e', join(tmpdir(), '@HOST@-is-off')];
  const fencing = { command: isOff, afterMs: 2 * LEASE_SEC * 1000 };
  site = await NfsSite.start(LEASE_SEC, { settings: { fencing } });
});

after(() => site.stop());

test('a VM on NFS migrates to another host and back, and its disk is proven shared instead of copied', async (t) => {
  const { cluster } = site;
  await site.startVm('web', 'a');
  for (const [from = '', to = ''] of ['ab', 'ba']) {
    await settled(cluster);
    const options = { to, maxDowntimeMs: 20_000 };
    const receipt = await clientOf(cluster, from).migrate('web', options, () => {});
    const { memory, verified, disks, warnings } = receipt;
    t.diagnostic(`${from} to ${to}: ${JSON.stringify({ memory, verified, warnings })}`);
    assert.deepEqual({ verified, disks }, { verified: true, disks: [] });
    assert.doesNotMatch(warnings.join(), /not proven/);
    await site.checksItsDisk('web', to);
  }
});

test("a VM on NFS fails over from a host that lost its network while holding the disk's lock", async (t) => {
  await settled(site.cluster);
  // It has run on b before.
  fs.rmSync(site.cluster.host('b').file('web.serial'));
  await site.killProcesses('a', () => setCable(site.cluster.host('a'), 'down'));
  fs.writeFileSync(join(tmpdir(), 'a-is-off'), '');
  const target = await site.failoverTarget('web', ['b', 'c']);
  t.diagnostic(`the VM runs on ${target}`);
  await site.checksItsDisk('web', target);
});
