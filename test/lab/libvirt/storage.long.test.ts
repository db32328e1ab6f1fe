/** Domains on real Ceph and real iSCSI, which host c serves. Each guest checks its own disk. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import {
  buildDomain,
  type DomainPlan,
  serialOutput,
} from '../../../bench/libvirt/cluster/domains.ts';
import { FENCING_COMMAND } from '../../../bench/libvirt/cluster/fencing.ts';
import { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import {
  cephImage,
  iscsiLun,
  STORAGE_PACKAGES,
  serveCeph,
} from '../../../bench/libvirt/cluster/storage-servers.ts';
import { until } from '../../util/until.ts';

/** Ceph's shortest timeout is 5 s. */
const STALL_MAX_MS = 4_500;
const DISK_BLOCKS = 32;
const lab = new LibvirtCluster({
  packages: STORAGE_PACKAGES,
  settings: {
    libvirt: { sharedRam: true, allow: { servers: ['10.77.0.*'] } },
    fencing: { command: FENCING_COMMAND, afterMs: 10_000 },
  },
});
before(async () => {
  await lab.start();
  await serveCeph(lab.host('c'), lab.hosts);
});
after(() => lab.stop());

async function launch(plan: DomainPlan, source: string): Promise<void> {
  const a = lab.host('a');
  const disk = { on: 'local', workBytes: DISK_BLOCKS * 4096 } as const;
  const xml = await buildDomain(a, lab.shared, { ...plan, disk, dirtyBytesPerSec: 4096 });
  const networked = xml
    .replace("<disk type='file'", "<disk type='network'")
    .replace(/<source file=.*?>/, source);
  a.write('/root/domain.xml', networked);
  await a.virsh(`define /root/domain.xml; start ${plan.name}`);
  await lab.countsOn('a', plan.name, DISK_BLOCKS);
}

/** The longest time without a disk write, while `migrate` takes the domain to the host `to`. */
async function stallMs(name: string, to: string, migrate: () => Promise<unknown>): Promise<number> {
  let [seen, sinceMs, longestMs] = [0, Date.now(), 0];
  const timer = setInterval(() => {
    const { length } = lab.hosts.map((host) => serialOutput(host, name)).join();
    longestMs = Math.max(longestMs, Date.now() - sinceMs);
    if (length !== seen) [seen, sinceMs] = [length, Date.now()];
  }, 20);
  await migrate()
    .then(() => lab.countsOn(to, name, 2 * DISK_BLOCKS))
    .finally(() => clearInterval(timer));
  return longestMs;
}

async function adopt(name: string): Promise<void> {
  await lab.dwcp('a', 'vm', 'adopt', name, '--libvirt');
  await lab.settled();
}

function migrate(name: string, from: string, to: string) {
  return lab.client(from).migrate(name, { to }, () => {});
}

test("Ceph's exclusive lock passes to the destination without a long stall or blocklisting, on both data paths", async (t) => {
  const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
  await launch({ name: 'alone' }, await cephImage(c, 'alone'));
  const byVirsh = () => a.virsh('migrate', '--live', 'alone', b.uri, `tcp://${b.address}`);
  t.diagnostic(`virsh migrate: the disk stalled for ${await stallMs('alone', 'b', byVirsh)} ms`);
  await b.virsh('destroy', 'alone');

  await launch({ name: 'web' }, await cephImage(c, 'web'));
  await adopt('web');
  for (const [path, [from = '', to = '']] of Object.entries({ stream: 'ab', direct: 'ba' })) {
    const ms = await stallMs('web', to, async () => {
      const { memory, verified, warnings } = await migrate('web', from, to);
      assert.deepEqual([memory, verified], [path, true]);
      assert.doesNotMatch(warnings.join(), /not proven|Ceph/);
    });
    t.diagnostic(`dwcp, ${path}: the disk stalled for ${ms} ms`);
    assert.ok(ms < STALL_MAX_MS);
    await lab.settled();
  }
  assert.equal(await c.run('ceph', 'osd', 'blocklist', 'ls'), '');
  await lab.dwcp('a', 'vm', 'stop', 'web', '--force');
});

test("repeated queries of a Ceph image's identity return the same cluster fsid, pool id and image id", async () => {
  const c = lab.host('c');
  await cephImage(c, 'asked');
  const ask = `$(dpkg -L dwcp | grep Release/dwcp-rbd-id) '' '' '' vms '' asked`;
  const answers = await c.sh(`for _ in $(seq 60); do ${ask}; echo; done | sort -u`);
  const { id } = JSON.parse(await c.run('rbd', 'info', '--format', 'json', 'vms/asked'));
  assert.equal(answers, `${await c.run('ceph-conf', 'fsid')}:1:${id}`);
});

test('a domain does not start if its Ceph image was replaced by another of the same name', async () => {
  const c = lab.host('c');
  await launch({ name: 'db' }, await cephImage(c, 'db'));
  await adopt('db');
  await lab.countsOn('a', 'db', 4 * DISK_BLOCKS);
  await lab.dwcp('a', 'vm', 'stop', 'db', '--force');
  await c.sh('rbd mv vms/db vms/real && rbd cp vms/real vms/db');
  await assert.rejects(lab.client('a').startVm('db', 'b'), /vms\/db on b is not the volume/);
  await c.sh('rbd rm vms/db && rbd mv vms/real vms/db');
  await lab.client('a').startVm('db', 'b');
  await lab.dwcp('b', 'vm', 'stop', 'db', '--force');
});

test('a domain on iSCSI migrates, and fails over', async () => {
  await launch({ name: 'san' }, await iscsiLun(lab.host('c')));
  await adopt('san');
  await migrate('san', 'a', 'b');
  await lab.countsOn('b', 'san', 2 * DISK_BLOCKS);
  assert.deepEqual(lab.repeatedTicks('san'), []);
  await lab.powerOff('b');
  const target = () => ['a', 'c'].find((name) => lab.host(name).qemuPid('san') !== null);
  await until(() => target() !== undefined, 'the failover', { withinMs: 120_000, everyMs: 500 });
  await lab.countsOn(target() ?? '', 'san', 2 * DISK_BLOCKS);
});
