/** Parked domains with a TPM and UEFI on stock hosts, and what a shutdown makes of them. The tests share the hosts. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { serialOutput } from '../../../bench/libvirt/cluster/domains.ts';
import { type LabHost, SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { until } from '../../util/until.ts';

const TPM_STATES = '/var/lib/libvirt/swtpm';
const SAVED_MEMORY = '/var/lib/dwcp/c/saved-memory';
/** `uefi` has a TPM, `idle` is paused by its operator, and `repaired` has its disk changed. */
const RUNNING = ['web', 'uefi', 'repaired'] as const;
const VMS = [...RUNNING, 'idle'] as const;

const lab = new LibvirtCluster({ dwcp: 'checkout' });
const SLOWLY = { everyMs: 500, withinMs: 240_000, seen: () => lab.journals() };
after(() => lab.stop());

before(async () => {
  await lab.start();
  const c = lab.host('c');
  await c.run('mkdir', '-m711', `${SHARED}/swtpm`);
  for (const host of lab.hosts)
    await host.sh(`echo '${SHARED}/swtpm ${TPM_STATES} none bind' >> /etc/fstab
      mkdir -p ${TPM_STATES}; systemctl daemon-reload; mount ${TPM_STATES}`);
  const small = { fillPercent: 1, dirtyBytesPerSec: 4096, rebootable: true };
  for (const name of ['web', 'idle', 'repaired'])
    await lab.launch('c', { ...small, name, disk: { on: 'shared', format: 'qcow2' } });
  await c.virsh('suspend', 'idle');
  const disk = { on: 'shared', writesPerSec: 5 } as const;
  await lab.define('c', { name: 'uefi', system: 'linux', uefi: true, tpm: true, disk });
  await c.sh(`dwcp vm adopt --libvirt --all --shared-disk ${SHARED} --shared-disk ${TPM_STATES}`);
  await assert.rejects(lab.dwcp('c', 'vm', 'protect', ...VMS), { stdout: /UEFI variables/ });
  await lab.dwcp('c', 'vm', 'start', 'uefi', '--on', 'c');
  await until(() => serialOutput(c, 'uefi').includes('tick '), 'uefi boots', SLOWLY);
  await untilCovered();
});

async function untilCovered(): Promise<void> {
  await lab.settled();
  const isCovered = async () =>
    (await lab.client('c').clusterVms()).every(({ survival }) => survival?.by === 'lease');
  await until(isCovered, 'all are covered', SLOWLY);
}

function isFrozen(host: LabHost, vm: string): boolean {
  return / T /.test(readFileSync(`/proc/${host.qemuPid(vm)}/stat`, 'utf8'));
}

/** Runs `fault`, and resolves once the agent says that it has parked each of the VMs. */
async function parkBy(
  host: LabHost,
  vms: readonly string[],
  fault: () => Promise<unknown>,
): Promise<void> {
  const parkCount = async () =>
    (await host.journal('-u', 'dwcp')).split('is paused, because this host cannot renew').length;
  const countBefore = await parkCount();
  await fault();
  await until(
    async () => (await parkCount()) >= countBefore + vms.length,
    'all are parked',
    SLOWLY,
  );
  assert.ok(vms.every((vm) => isFrozen(host, vm)));
}

/** The time of the last write to each file and directory of the shared storage. */
function sharedStorage(): Record<string, bigint> {
  const root = lab.host('c').file(SHARED);
  const names = ['.', ...readdirSync(root, { recursive: true, encoding: 'utf8' })];
  return Object.fromEntries(
    names.map((name) => [name, statSync(join(root, name), { bigint: true }).mtimeNs]),
  );
}

/** Two hosts lose their power, and the third then shuts down without a write to the storage. */
async function shutDownWithoutQuorum(): Promise<void> {
  const c = lab.host('c');
  await parkBy(c, VMS, () => Promise.all([lab.powerOff('a'), lab.powerOff('b')]));
  const storageBefore = sharedStorage();
  await c.shutDown('poweroff');
  assert.deepEqual(sharedStorage(), storageBefore);
}

const savedFiles = (): string[] =>
  readdirSync(lab.host('c').file(SAVED_MEMORY)).filter((name) => name.endsWith('.save'));

async function untilRunning(vm: string, hosts: readonly LabHost[]): Promise<LabHost> {
  const findHost = async (): Promise<LabHost | undefined> => {
    const host = hosts.find((each) => each.isOn && each.qemuPid(vm));
    const isRunning = host && (await host.virsh('domstate', vm)) === 'running';
    return isRunning && serialOutput(host, vm).includes('tick ') ? host : undefined;
  };
  const host = await until(findHost, `${vm} runs`, SLOWLY);
  await lab.countsOn(host.name, vm);
  return host;
}

test('domains with a TPM or a running backup are parked, and continue after the outage', async () => {
  const c = lab.host('c');
  c.write(
    '/root/backup.xml',
    `<domainbackup mode='pull'><server transport='unix' socket='/tmp/backup'/>
      <disks><disk name='hda' type='file'><scratch file='/tmp/scratch'/></disk></disks></domainbackup>`,
  );
  await c.virsh('backup-begin', 'web', '/root/backup.xml');
  const pids = VMS.map((vm) => c.qemuPid(vm));
  await parkBy(c, VMS, () => Promise.all([lab.cut('a'), lab.cut('b')]));
  await Promise.all([lab.heal('a'), lab.heal('b')]);
  for (const vm of RUNNING) await untilRunning(vm, [c]);
  await untilCovered();
  assert.deepEqual(
    VMS.map((vm) => c.qemuPid(vm)),
    pids,
  );
  assert.match(await c.virsh('domjobinfo', 'web'), /Job type: +None/);
  assert.match(await c.sh(`ls -A ${TPM_STATES}/*/tpm2`), /^\.lock\ntpm2-00.permall$/);
});

test('parked domains are saved at a shutdown, and continue with their memory', async () => {
  const c = lab.host('c');
  await shutDownWithoutQuorum();
  assert.equal(savedFiles().length, VMS.length);

  await c.powerOn();
  await c.run('qemu-io', '-c', 'write 8M 4k', `${SHARED}/repaired.qcow2`);
  await assert.rejects(c.virsh('start', 'web'), { stderr: /dwcp: / });
  await Promise.all([lab.host('a').powerOn(), lab.host('b').powerOn()]);
  for (const vm of RUNNING) await untilRunning(vm, [c]);
  // Linux would count from zero after a boot.
  for (const vm of ['web', 'uefi']) assert.deepEqual(lab.repeatedTicks(vm), []);
  await until(() => savedFiles().length === 0, 'the files are deleted', SLOWLY);
  await untilCovered();
  const discards = (await c.journal('-u', 'dwcp')).match(/memory of .* is discarded.*/g);
  assert.match(String(discards), /^memory of "repaired"[^,]*its disks were written since$/);
  assert.equal(await c.virsh('domstate', 'idle'), 'paused');
  await lab.dwcp('c', 'vm', 'resume', 'idle');
  await untilRunning('idle', [c]);
});

test('a save that fails writes nothing either, and memory is discarded after a failover', async () => {
  const [a, b, c] = [lab.host('a'), lab.host('b'), lab.host('c')];
  const uuid = await c.virsh('domuuid', 'uefi');
  await c.sh(`mkdir /run/small; mount -t tmpfs -o size=1M small /run/small
    ln -s /run/small/memory ${SAVED_MEMORY}/${uuid}.save`);
  await shutDownWithoutQuorum();
  assert.equal(savedFiles().length, VMS.length - 1);

  await Promise.all([a.powerOn(), b.powerOn()]);
  for (const vm of VMS) await untilRunning(vm, [a, b]);
  const output = serialOutput(c, 'web');
  await lab.powerOn('c');
  await assert.rejects(c.virsh('start', 'web'));
  await until(() => savedFiles().length === 0, 'the memory is discarded', SLOWLY);
  assert.match(await c.journal('-u', 'dwcp'), /"web" .* is discarded: the VM may have run since/);
  assert.equal(serialOutput(c, 'web'), output);
});

test('a domain with a TPM fails over while its parked copy and swtpm are still there', async () => {
  await untilCovered();
  const host = await untilRunning('uefi', lab.hosts);
  await parkBy(
    host,
    VMS.filter((vm) => host.qemuPid(vm)),
    () => lab.cut(host.name),
  );
  const others = lab.hosts.filter((each) => each !== host);
  const successor = await untilRunning('uefi', others);
  assert.ok(isFrozen(host, 'uefi'));
  assert.equal(host.pids(/swtpm socket/).length, 1);
  await lab.heal(host.name);
  await until(() => host.pids(/swtpm socket/).length === 0, 'the old swtpm is killed', SLOWLY);
  await lab.countsOn(successor.name, 'uefi');
});
