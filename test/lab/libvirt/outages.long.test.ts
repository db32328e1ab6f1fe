/** Protected VMs on three stock hosts with default settings. The tests share them, and mostly wait. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { serialOutput } from '../../../bench/libvirt/cluster/domains.ts';
import { type LabHost, SHARED } from '../../../bench/libvirt/cluster/host.ts';
import { LibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { keepsWriting, makeImage } from '../../../bench/libvirt/cluster/virt-install.ts';
import { until } from '../../util/until.ts';

const SLOWLY = { everyMs: 1_000, withinMs: 180_000 };
const TPM_STATES = '/var/lib/libvirt/swtpm';
const PLAIN_IMAGE = `${SHARED}/plain.qcow2`;
/** `raw`, `qcow2` and `uefi` are domains, and `plain` is a QEMU that dwcp starts. */
const PROTECTED = ['raw', 'qcow2', 'uefi', 'plain'] as const;
const UNPROTECTED_BY_HOST = { a: 'idle-a', c: 'idle-c' } as const;

const lab = new LibvirtCluster({ hasDefaultElection: true });
after(() => lab.stop());

before(async () => {
  await lab.start();
  const [a, c] = [lab.host('a'), lab.host('c')];
  await a.run('mkdir', '-m711', `${SHARED}/swtpm`);
  for (const host of lab.hosts)
    await host.sh(`echo '${SHARED}/swtpm ${TPM_STATES} none bind' >> /etc/fstab
      mkdir -p ${TPM_STATES}; systemctl daemon-reload; mount ${TPM_STATES}`);
  const small = { fillPercent: 1, dirtyBytesPerSec: 4096, rebootable: true };
  await lab.launch('a', { ...small, name: 'raw', disk: { on: 'shared' } });
  await lab.launch('c', { ...small, name: 'qcow2', disk: { on: 'shared', format: 'qcow2' } });
  for (const [host, name] of Object.entries(UNPROTECTED_BY_HOST)) {
    await lab.launch(host, { ...small, name, disk: { on: 'shared' } });
    await lab.host(host).virsh('autostart', name);
  }
  const disk = { on: 'shared', writesPerSec: 5 } as const;
  await lab.define('c', { name: 'uefi', system: 'linux', uefi: true, tpm: true, disk });
  for (const host of lab.hosts)
    await host.sh(
      `dwcp vm adopt --libvirt --all --shared-disk ${SHARED} --shared-disk ${TPM_STATES}`,
    );
  await makeImage(c, PLAIN_IMAGE);
  await c.sh(`dwcp vm define plain --shared-disk ${PLAIN_IMAGE} -- -machine q35 -accel tcg -m 64M \\
      -nodefaults -display none -drive id=root,file=${PLAIN_IMAGE},format=qcow2,if=virtio
    dwcp vm start plain --on c`);
  await assert.rejects(lab.dwcp('a', 'vm', 'protect', ...PROTECTED), {
    stdout: /uefi is not protected yet: its UEFI variables/,
  });
  await lab.dwcp('a', 'vm', 'start', 'uefi', '--on', 'c');
  await allIsWell();
});

/** The processes of a VM on all hosts, frozen ones included. */
function copiesOf(vm: string): readonly { readonly host: LabHost; readonly pid: number }[] {
  const pattern =
    vm === 'plain' ? /^\S*qemu-system.*plain\.qcow2/ : new RegExp(` -name guest=${vm},`);
  return lab.hosts.flatMap((host) => host.pids(pattern).map((pid) => ({ host, pid })));
}

function processes(vms: readonly string[] = PROTECTED): Record<string, string> {
  const describe = (vm: string) => copiesOf(vm).map(({ host, pid }) => `${pid} on ${host.name}`);
  return Object.fromEntries(vms.map((vm) => [vm, describe(vm).join()]));
}

/** Resolves once the VM's only copy makes progress. Rejects if it ever lost a write or ran twice. */
async function works(vm: string): Promise<void> {
  const onlyCopy = () => copiesOf(vm).length === 1 && copiesOf(vm)[0];
  const { host } = await until(onlyCopy, `${vm} has one process`, SLOWLY);
  if (vm === 'plain') return void (await keepsWriting(host, PLAIN_IMAGE));
  await until(() => serialOutput(host, vm).includes('tick '), `${vm} boots`, SLOWLY);
  await lab.countsOn(host.name, vm);
  // Linux counts from zero at each boot.
  if (vm !== 'uefi') assert.deepEqual(lab.repeatedTicks(vm), []);
}

/** Every VM works, the protected ones are covered, and no guard would have reset its host. */
async function allIsWell(): Promise<void> {
  await lab.settled();
  for (const vm of [...PROTECTED, ...Object.values(UNPROTECTED_BY_HOST)]) await works(vm);
  const coveredCount = async () =>
    (await lab.client('a').clusterVms()).filter(({ survival }) => survival?.summary === 'by lease')
      .length;
  await until(async () => (await coveredCount()) === PROTECTED.length, 'all are covered', SLOWLY);
  for (const host of lab.hosts) {
    const problems = async () => (await lab.client(host.name).status()).health.problems;
    const isHealthy = async () => (await problems()).length === 0;
    await until(isHealthy, `${host.name} is healthy`, { ...SLOWLY, seen: problems });
    assert.doesNotMatch(await host.journal('-u', 'dwcp-guard'), /would reset/);
  }
}

/** Lets a fault last for this long, during which these VMs must go on working. */
async function keepWorking(vms: readonly string[], seconds: number): Promise<void> {
  const endMs = performance.now() + seconds * 1000;
  const isOver = async (): Promise<boolean> => {
    for (const vm of vms) await works(vm);
    return performance.now() >= endMs;
  };
  await until(isOver, 'the time is up', { everyMs: 5_000, withinMs: seconds * 1000 });
}

async function assertUnprotectedNeverPaused(): Promise<void> {
  for (const [host, vm] of Object.entries(UNPROTECTED_BY_HOST))
    assert.equal(await lab.host(host).virsh('domstate', '--reason', vm), 'running (booted)');
}

async function pauseCounts(): Promise<readonly number[]> {
  const journals = await Promise.all(lab.hosts.map((host) => host.journal('-u', 'dwcp')));
  return journals.map((journal) => journal.split('cannot renew its lease').length - 1);
}

test('after three minutes without any link, every protected VM continues with its memory', async () => {
  const original = processes();
  for (const host of ['a', 'b']) await lab.cut(host);
  await keepWorking(Object.values(UNPROTECTED_BY_HOST), 30);
  const output = serialOutput(lab.host('a'), 'raw');
  await keepWorking(Object.values(UNPROTECTED_BY_HOST), 150);
  assert.equal(serialOutput(lab.host('a'), 'raw'), output, 'a protected VM is paused');

  for (const host of ['a', 'b']) await lab.heal(host);
  await allIsWell();
  assert.deepEqual(processes(), original);
  await assertUnprotectedNeverPaused();
});

test('the VMs of a host that is cut off fail over, and their paused copies are killed when it returns', async () => {
  const vms = ['qcow2', 'uefi', 'plain'];
  await lab.cut('c');
  const elsewhere = (vm: string) =>
    copiesOf(vm).flatMap(({ host, pid }) => (host.name === 'c' ? [] : pid));
  const isTakenOver = (vm: string) => elsewhere(vm).length === 1;
  await until(() => vms.every(isTakenOver), 'each has a new process', SLOWLY);
  await keepWorking(['raw', 'idle-c'], 10);
  assert.match(
    await lab.dwcp('a', 'vm', 'list', '--all'),
    /"idle-c" is unknown.*will not fail over/,
  );
  const successors = vms.map(elsewhere);
  const output = serialOutput(lab.host('c'), 'qcow2');

  await lab.heal('c');
  await allIsWell();
  assert.deepEqual(
    vms.map((vm) => copiesOf(vm).map(({ pid }) => pid)),
    successors,
  );
  assert.equal(serialOutput(lab.host('c'), 'qcow2'), output, 'the old copy never ran again');
  const files = `qcow2.qcow2 uefi.raw uefi_VARS.dwcp-shared.fd swtpm/*/tpm2/tpm2-00.permall`;
  assert.doesNotMatch(await lab.host('a').sh(`cd ${SHARED}; stat -c '%U %n' ${files}`), /^root/m);
  await assertUnprotectedNeverPaused();
});

test('restarting the agents, and stopping one for a minute, touches no VM', async () => {
  const [original, pauses] = [processes(), await pauseCounts()];
  for (const host of lab.hosts) {
    await host.run('systemctl', 'restart', 'dwcp');
    await lab.settled();
  }
  await allIsWell();
  await lab.host('a').run('systemctl', 'stop', 'dwcp');
  await keepWorking(PROTECTED, 60);
  await lab.startAgent('a');
  await allIsWell();
  assert.deepEqual([processes(), await pauseCounts()], [original, pauses]);
  await assertUnprotectedNeverPaused();
});

test('after a power cut of all hosts, every VM that should run does', async () => {
  await Promise.all(lab.hosts.map((host) => host.powerOff()));
  await Promise.all(lab.hosts.map((host) => host.powerOn()));
  await allIsWell();
});
