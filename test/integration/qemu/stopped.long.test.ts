/** Stopped VMs of plain QEMU migrate with their files, between separate hosts. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import type { MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import { clientOf, ready, settled } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { qemu } from './hosts.ts';
import { IDLE_GUEST } from './idle-guest.ts';
import { askTpm, hexOf, TPM2 } from './tpm-driver.ts';

const cluster = await startSeparateCluster({ settings: { qemu, group: { electionMs: 1500 } } });
after(() => cluster.stop());
const { local, shared } = cluster;
const [a, b] = [cluster.host('a'), cluster.host('b')];
const agent = (host: string) => clientOf(cluster, host);
const MIB = 2 ** 20;

/** Always asks the host that is neither the source nor the destination. */
function migrate(vm: string, options: MigrateOptions): Promise<MigrationReceipt> {
  return agent('c').migrate(vm, options, () => {});
}

async function defineWithRawDisk(vm: string): Promise<string> {
  const file = `${local}/${vm}.raw`;
  await a.run('sh', '-c', `head -c 8M /dev/urandom > ${file}`);
  const args = [...IDLE_GUEST, '-drive', `file=${file},format=raw,if=virtio`];
  await agent('a').defineVm(vm, { kind: 'qemu', args, sharedDisks: [], localDisks: [file] });
  await settled(cluster);
  return `${vm}.raw`;
}

/** Resolves once blocks travel, slowly. */
async function beginSlowMigration(vm: string) {
  let id = '';
  const done = agent('a').migrate(vm, { to: 'b', maxBandwidth: 200_000 }, (progress) => {
    if (progress.wireBytes > 0) id = progress.migrationId;
  });
  await Promise.race([until(() => id, 'blocks travel'), done]);
  done.catch(() => {});
  return { id, done };
}

function assertEqualOnBothHosts(name: string): void {
  assert.ok(readFileSync(a.file(name)).equals(readFileSync(b.file(name))), `${name} is equal`);
}

test('a backing chain, an internal snapshot and a TPM migrate there and back, and start only where they are', async () => {
  const [base, top, tpm] = [`${local}/base.raw`, `${local}/top.qcow2`, `${local}/tpm`];
  await a.run('sh', '-c', `truncate -s 64M ${base}; printf base | dd of=${base} conv=notrunc`);
  await a.run('qemu-img', 'create', '-f', 'qcow2', '-b', 'base.raw', '-F', 'raw', top);
  await a.run('qemu-io', '-c', 'write -P 1 1M 1M', top);
  await a.run('qemu-img', 'snapshot', '-c', 'monday', top);
  await a.run('mkdir', tpm);
  const args = [
    ...[...IDLE_GUEST, '-drive', `file=${top},format=qcow2,if=none,id=root`],
    ...['-device', 'virtio-blk-pci,drive=root', '-qtest-log', 'none'],
    ...['-qtest', `unix:${local}/db.qtest,server=on,wait=off`],
    ...['-chardev', `socket,id=swtpm,path=${tpm}/sock`],
    ...['-tpmdev', 'emulator,id=tpm0,chardev=swtpm', '-device', 'tpm-tis,tpmdev=tpm0'],
  ];
  await agent('a').defineVm('db', { kind: 'qemu', args, sharedDisks: [], localDisks: [top, tpm] });
  const runOn = async (host: string, ...commands: string[]): Promise<string> => {
    assert.equal(await agent('c').startVm('db'), host);
    const answer = await askTpm(cluster.host(host).file('db.qtest'), TPM2.startup, ...commands);
    await agent('c').stopVm('db', true);
    return answer;
  };
  await runOn('a', TPM2.defineIndex, TPM2.write('at a'));

  const check = await agent('c').checkMove('db', { to: 'b' });
  assert.deepEqual(
    check.disks.map(({ name }) => name),
    ['root', 'base.raw', 'TPM_state'],
  );
  assert.ok(check.isStopped && !existsSync(b.file('top.qcow2')));
  const receipt = await migrate('db', { to: 'b' });
  assert.ok(receipt.isStopped && receipt.disks.every(({ verified }) => verified));
  assert.deepEqual(receipt.warnings, []);
  for (const name of ['top.qcow2', 'base.raw']) assertEqualOnBothHosts(name);
  assert.ok(statSync(b.file('base.raw')).blocks * 512 < MIB, 'it stays sparse');
  await assert.rejects(agent('c').startVm('db', 'a'), { code: 'ERR_DWCP_LOCAL_DISK' });
  assert.match(await runOn('b', TPM2.read), new RegExp(hexOf('at a')));
  await runOn('b', TPM2.write('at b'));
  await b.run('qemu-io', '-c', 'write -P 2 1M 2M', top);

  await migrate('db', { to: 'a' });
  await a.run('qemu-io', '-c', 'read -P 2 1M 2M', top);
  assert.match(await runOn('a', TPM2.read), new RegExp(hexOf('at b')));
  await a.run('qemu-img', 'snapshot', '-a', 'monday', top);
  await a.run('qemu-io', '-c', 'read -P 1 1M 1M', top);
  await migrate('db', { to: 'b' });
  assertEqualOnBothHosts('top.qcow2');
});

test('a stopped VM returns to the TPM state that it left while it ran', async () => {
  const tpm = `${local}/vault.tpm`;
  for (const host of [a, b]) await host.run('mkdir', tpm);
  const args = [
    ...[...IDLE_GUEST, '-chardev', `socket,id=swtpm,path=${tpm}/sock`],
    ...['-tpmdev', 'emulator,id=tpm0,chardev=swtpm', '-device', 'tpm-tis,tpmdev=tpm0'],
  ];
  await agent('a').defineVm('vault', { kind: 'qemu', args, sharedDisks: [], localDisks: [tpm] });
  await agent('c').startVm('vault', 'a');
  for (const [from, to] of [
    ['a', 'b'],
    ['b', 'a'],
  ] as const) {
    await migrate('vault', { to });
    await agent('c').stopVm('vault', true);
    assert.ok((await migrate('vault', { to: from })).isStopped);
    await migrate('vault', { to });
    assert.equal(await agent('c').startVm('vault'), to);
  }
  await agent('c').stopVm('vault', true);
});

test("a stranger's file at the destination is refused and stays as it is", async () => {
  const name = await defineWithRawDisk('clash');
  writeFileSync(b.file(name), 'not yours');
  await assert.rejects(migrate('clash', { to: 'b' }), /is not an earlier copy of this disk/);
  assert.equal(readFileSync(b.file(name), 'utf8'), 'not yours');
  assert.equal(await agent('c').startVm('clash'), 'a');
  await agent('c').stopVm('clash', true);
});

test('during the copy no host starts the VM, and after a cancel it starts at the source', async () => {
  await defineWithRawDisk('slow');
  const { id, done } = await beginSlowMigration('slow');
  for (const host of ['a', 'b']) await assert.rejects(agent('c').startVm('slow', host));
  await agent('c').cancel(id);
  await assert.rejects(done, { code: 'ERR_DWCP_CANCELLED' });
  const { json } = await agent('b').call('listEvents', { vm: 'slow' });
  assert.match(json, /"result":"cancelled".*"detail":"cancelled by operator"/);
  assert.equal(await agent('c').startVm('slow'), 'a');
  await agent('c').stopVm('slow', true);
});

for (const victim of ['a', 'b']) {
  test(`the copy goes on after the agent of ${victim} has crashed`, async () => {
    const vm = `crash-${victim}`;
    const name = await defineWithRawDisk(vm);
    const { id } = await beginSlowMigration(vm);
    await cluster.crash(victim);
    await cluster.restart(victim);
    await ready(cluster);
    await agent('a').call('limitMigration', { migrationId: id, bytesPerSec: 0 });
    const phaseAtSource = async () =>
      (await agent('a').migrations()).find(({ migrationId }) => migrationId === id)?.phase;
    await until(async () => (await phaseAtSource()) === 'completed', 'it has completed');
    assertEqualOnBothHosts(name);
    const start = () =>
      agent('c')
        .startVm(vm)
        .catch(() => null);
    assert.equal(await until(start, 'it starts'), 'b');
    await agent('c').stopVm(vm, true);
  });
}

test('a VM with only shared disks changes its host, and nothing is copied', async () => {
  const file = `${shared}/web.raw`;
  mkdirSync(shared, { recursive: true });
  writeFileSync(file, Buffer.alloc(MIB, 1));
  const args = [...IDLE_GUEST, '-drive', `file=${file},format=raw,if=virtio`];
  await agent('a').defineVm('web', { kind: 'qemu', args, sharedDisks: [file], localDisks: [] });
  await agent('c').startVm('web', 'a');
  await agent('c').stopVm('web', true);
  const { from, disks } = await migrate('web', { to: 'b' });
  assert.deepEqual([from, disks], ['a', []]);
  await assert.rejects(migrate('web', { to: 'b' }), /already on "b"/);
});
