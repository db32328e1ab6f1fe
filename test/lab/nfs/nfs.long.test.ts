/**
 * Real agents on Linux's own NFS. Each host is a client of its own, with its own page cache, locks
 * and lease. The guest checks its disk. Run it with `npm run test:nfs`.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { testQemu } from '../../disks/images.ts';
import { clientOf, settled } from '../../util/cluster.ts';
import { ip, SWITCH } from '../../util/hosts/switch.ts';
import { type SeparateCluster, startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';

/** A dead host's lock lasts as long as its lease, so fencing has to wait longer. */
const LEASE_SEC = 10;
const DISK_BLOCKS = 8;
const PATIENT = { withinMs: 600_000, everyMs: 1000 };
const exported = join(tmpdir(), 'export');
let cluster: SeparateCluster;

const disk = (): string => join(cluster.local, 'nfs/web.raw');

function serial(host: string): string {
  const file = cluster.host(host).file('serial');
  return fs.existsSync(file) ? fs.readFileSync(file, 'latin1') : '';
}

async function checksItsDiskOn(host: string): Promise<void> {
  const ticks = (): number => serial(host).split('tick ').length;
  const wanted = ticks() + 2 * DISK_BLOCKS;
  await until(() => ticks() > wanted, `the guest runs on ${host}`, PATIENT);
  assert.doesNotMatch(serial(host), /BAD/);
}

before(async () => {
  execFileSync('sh', ['test/lab/nfs/serve.sh', exported, `${LEASE_SEC}`], { stdio: 'inherit' });
  fs.writeFileSync(join(exported, 'web.raw'), Buffer.alloc(2 ** 20));
  const { binary, args, env } = testQemu();
  const isOff = ['test', '-e', join(tmpdir(), '@HOST@-is-off')];
  const fencing = { command: isOff, afterMs: 2 * LEASE_SEC * 1000 };
  const settings = { qemu: { binary, args, env }, group: { electionMs: 3000 }, fencing };
  cluster = await startSeparateCluster({ settings });
  // The server tells its clients apart by their host names.
  const mount = `hostname "$0" && mkdir "$1" && mount -i -t nfs4 -o vers=4.2,addr=$2,clientaddr=$3 $2:/ "$1"`;
  for (const host of ['a', 'b', 'c'].map(cluster.host)) {
    const values = [host.name, join(cluster.local, 'nfs'), SWITCH.address, host.address];
    await host.run('unshare', '--uts', 'sh', '-c', mount, ...values);
  }
  assert.equal(fs.readdirSync('/proc/fs/nfsd/clients').length, 3);
});

/** Ends the host's agent and its VMs. A QEMU that cannot reach the server exits only once it can. */
async function killProcesses(host: string, first: () => void = () => {}): Promise<void> {
  const { guests } = await clientOf(cluster, host).status();
  first();
  await cluster.crash(host);
  for (const { pid } of guests) process.kill(pid, 'SIGKILL');
}

// A client that loses its network while it has the mount waits for ever, and so would this lab.
after(async () => {
  ip([`link set ${cluster.host('a').port} up`]);
  // An agent that a test has killed does not answer.
  await Promise.allSettled(['a', 'b', 'c'].map((host) => killProcesses(host)));
  const unmount = 'for try in $(seq 120); do umount -i "$0" 2>/dev/null && break; sleep 1; done';
  for (const host of ['a', 'b', 'c'])
    await cluster.host(host).run('sh', '-c', unmount, join(cluster.local, 'nfs'));
  await cluster.stop();
});

test('a VM on NFS migrates to another host and back, and its disk is proven shared instead of copied', async (t) => {
  const firmware = join(cluster.shared, 'guest.rom');
  const symbols = ['PAGES=64', 'PAGES_PER_TICK=1', 'TICKS_PER_SEC=4', 'NO_KVMCLOCK=1'];
  const assemble = ['scripts/guests/counter.mjs', firmware, 'rewriter', ...symbols];
  execFileSync(process.execPath, [...assemble, `DISK_BLOCKS=${DISK_BLOCKS}`]);
  const args = [
    ...['-machine', 'pc', '-accel', 'tcg,tb-size=16', '-m', '4M', '-nodefaults'],
    ...['-display', 'none', '-bios', firmware, '-serial', `file:${cluster.local}/serial`],
    ...['-drive', `file=${disk()},format=raw,if=ide`],
  ];
  const a = clientOf(cluster, 'a');
  await a.defineVm('web', { kind: 'qemu', args, sharedDisks: [disk()], localDisks: [] });
  await a.startVm('web', 'a');
  await checksItsDiskOn('a');
  for (const [from = '', to = ''] of ['ab', 'ba']) {
    await settled(cluster);
    const options = { to, maxDowntimeMs: 20_000 };
    const receipt = await clientOf(cluster, from).migrate('web', options, () => {});
    const { memory, verified, disks, warnings } = receipt;
    t.diagnostic(`${from} to ${to}: ${JSON.stringify({ memory, verified, warnings })}`);
    assert.deepEqual({ verified, disks }, { verified: true, disks: [] });
    assert.doesNotMatch(warnings.join(), /not proven/);
    await checksItsDiskOn(to);
  }
});

test("a VM on NFS fails over from a host that lost its network while holding the disk's lock", async (t) => {
  await settled(cluster);
  await killProcesses('a', () => ip([`link set ${cluster.host('a').port} down`]));
  fs.writeFileSync(join(tmpdir(), 'a-is-off'), '');
  let failoverTargets: readonly string[] = [];
  const hasFailoverTarget = async (): Promise<boolean> => {
    const all = await Promise.all(['b', 'c'].map((host) => clientOf(cluster, host).status()));
    failoverTargets = all.filter(({ guests }) => guests.length > 0).map(({ node }) => node);
    return failoverTargets.length > 0;
  };
  await until(hasFailoverTarget, 'the failover', PATIENT);
  t.diagnostic(`the VM runs on ${failoverTargets}`);
  assert.equal(failoverTargets.length, 1);
  await checksItsDiskOn(failoverTargets.join());
});
