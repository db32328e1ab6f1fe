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
  dwcp: 'checkout',
  packages: STORAGE_PACKAGES,
  settings: {
    libvirt: { allow: { servers: ['10.77.0.*'] } },
    fencing: { command: FENCING_COMMAND, afterMs: 10_000 },
  },
});
before(() => lab.start());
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

/** The longest time without a disk write, while `migrate` takes the domain to b. */
async function stallMs(name: string, migrate: () => Promise<unknown>): Promise<number> {
  let [seen, sinceMs, longestMs] = [0, Date.now(), 0];
  const timer = setInterval(() => {
    const { length } = lab.hosts.map((host) => serialOutput(host, name)).join();
    longestMs = Math.max(longestMs, Date.now() - sinceMs);
    if (length !== seen) [seen, sinceMs] = [length, Date.now()];
  }, 20);
  await migrate()
    .then(() => lab.countsOn('b', name, 2 * DISK_BLOCKS))
    .finally(() => clearInterval(timer));
  return longestMs;
}

async function migrate(name: string): Promise<{ readonly memory: string }> {
  await lab.dwcp('a', 'vm', 'adopt', name, '--libvirt');
  const output = await lab
    .dwcp('a', 'migrate', name, '--to', 'b', '--json')
    .catch(({ stdout }) => assert.fail(stdout));
  return JSON.parse(output.split('\n').at(-1) ?? '').receipt;
}

test("Ceph's lock moves with a domain", async (t) => {
  const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
  await serveCeph(c, lab.hosts);
  await launch({ name: 'alone' }, await cephImage(c, 'alone'));
  const byVirsh = () => a.virsh('migrate', '--live', 'alone', b.uri, `tcp://${b.address}`);
  t.diagnostic(`virsh migrate: the disk stalled for ${await stallMs('alone', byVirsh)} ms`);
  await b.virsh('destroy', 'alone');

  await launch({ name: 'web' }, await cephImage(c, 'web'));
  const ms = await stallMs('web', () => migrate('web'));
  t.diagnostic(`dwcp: the disk stalled for ${ms} ms`);
  assert.ok(ms < STALL_MAX_MS);
  await lab.dwcp('b', 'vm', 'stop', 'web', '--force');
});

test('a domain on iSCSI migrates, and fails over', async () => {
  await launch({ name: 'san' }, await iscsiLun(lab.host('c')));
  await migrate('san');
  await lab.countsOn('b', 'san', 2 * DISK_BLOCKS);
  assert.deepEqual(lab.repeatedTicks('san'), []);
  await lab.powerOff('b');
  const target = () => ['a', 'c'].find((name) => lab.host(name).qemuPid('san') !== null);
  await until(() => target() !== undefined, 'the failover', { withinMs: 120_000, everyMs: 500 });
  await lab.countsOn(target() ?? '', 'san', 2 * DISK_BLOCKS);
});
