/** Encrypted and filtered disks, templates, discs and firmware, between hosts with their own files. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { copyFileSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { MigrateOptions } from '../../src/api.ts';
import { openQmp } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { Plan, PlanGoal } from '../../src/ports/placement.ts';
import { settled } from '../util/cluster.ts';
import { type SeparateCluster, startSeparateCluster } from '../util/separate-hosts.ts';
import { until } from '../util/until.ts';
import { makeEncrypted, SECRET } from './encrypted-image.ts';
import { asGuest, contentOf, MIB, makeQcow2, testQemu } from './images.ts';

const QUIET = { onEvent: () => {}, onClose: () => {} };
let cluster: SeparateCluster;
let [a, b]: AdminClient[] = [];

before(async () => {
  const { binary, args, env } = testQemu();
  const settings = { qemu: { binary, args, env }, group: { electionMs: 1000 } };
  cluster = await startSeparateCluster({ nodes: ['a', 'b'], settings });
  [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
});
after(() => cluster.stop());
afterEach(async () => {
  await settled(cluster);
  for (const client of [a, b])
    for (const { name } of await on(client).guests()) await on(client).stopVm(name, true);
});

const on = (client: AdminClient | undefined): AdminClient => client ?? assert.fail();
const shared = (name: string): string => join(cluster.shared, name);
const local = (name: string): string => join(cluster.local, name);
const at = (host: string, name: string): string => cluster.host(host).file(name);
const machine = (vm: string): string[] => [
  ...['-machine', 'pc,accel=tcg', '-m', '16M', '-nodefaults', '-display', 'none', ...SECRET],
  ...['-name', vm, '-object', 'throttle-group,id=limits'],
];
const device = (id: string): string[] => ['-device', `virtio-blk,id=${id}-dev,drive=${id}`];
const drive = (id: string, more: string): string[] => [
  ...['-drive', `if=none,id=${id},${more}`],
  ...device(id),
];

/** Starts a VM on host a, with a monitor that follows it. */
async function start(vm: string, args: readonly string[], sharedDisks: string[] = []) {
  const monitor = ['-qmp', `unix:${shared(`${vm}.qmp`)},server=on,wait=off`];
  const all = [...machine(vm), ...monitor, ...args];
  const { qmpPath } = await cluster.host('a').startQemu(testQemu(), all);
  await on(a).startGuest('qemu', vm, { qmpPath, sharedDisks });
  await settled(cluster);
}

async function monitor<T>(vm: string, work: (qmp: Qmp) => Promise<T>): Promise<T> {
  const qmp = await openQmp({ path: shared(`${vm}.qmp`), ...QUIET });
  return work(qmp).finally(() => qmp.close());
}

const read = (vm: string, id: string): Promise<Buffer> =>
  monitor(vm, (qmp) => contentOf(qmp, id, shared('scratch')));

async function migrate(vm: string, options: MigrateOptions) {
  const client = on(options.to === 'b' ? a : b);
  const receipt = await client.migrate(vm, { maxDowntimeMs: 10_000, ...options }, () => {});
  assert.equal(receipt.verified, true);
  await settled(cluster);
  return receipt;
}

/** Both the dry run and the migration are refused, before anything is sent. */
async function refused(vm: string, options: MigrateOptions, error: object): Promise<void> {
  await assert.rejects(on(a).checkMove(vm, options), error);
  let sentBytes = 0;
  const migration = on(a).migrate(vm, options, ({ wireBytes }) => {
    sentBytes += wireBytes;
  });
  await assert.rejects(migration, error);
  assert.equal(sentBytes, 0);
  await settled(cluster);
}

/** The same bytes but for one, which no sample covers in a file of 8 MiB. */
function almost(content: Buffer): Buffer {
  const other = Buffer.from(content);
  other.writeUInt8(content.readUInt8(100_000) ^ 1, 100_000);
  return other;
}

/** An overlay in `file` on a new local template of host a. */
async function clone(file: string, template: string): Promise<Buffer> {
  const content = randomBytes(8 * MIB);
  writeFileSync(at('a', template), content);
  await makeQcow2(file, content.length, local(template));
  return content;
}

test('encrypted disks migrate on shared storage, and are never copied unencrypted', async () => {
  const [luks, qcow2] = [shared('a.luks'), shared('b.qcow2')];
  await Promise.all([makeEncrypted(luks, 'luks'), makeEncrypted(qcow2, 'qcow2')]);
  copyFileSync(luks, at('a', 'own.luks'));
  const node = `luks,node-name=one,key-secret=key,file.driver=file,file.filename=${luks}`;
  await start('crypt', ['-blockdev', node, ...device('one')], [luks, qcow2]);
  await monitor('crypt', async (qmp) => {
    const encrypt = { format: 'luks', 'key-secret': 'key' };
    const file = { driver: 'file', filename: qcow2 };
    await qmp.ask('blockdev-add', { driver: 'qcow2', 'node-name': 'two', encrypt, file });
    await qmp.ask('device_add', { driver: 'virtio-blk-pci', id: 'two-dev', drive: 'two' });
    await asGuest(qmp, 'two-dev', 'write -P 7 0 1M');
  });
  await migrate('crypt', { to: 'b' });
  assert.deepEqual(await read('crypt', 'two'), Buffer.alloc(MIB, 7));

  const below = `file.driver=luks,file.key-secret=key,file.file.filename=${local('own.luks')}`;
  await start('hidden', drive('own', `driver=raw,${below}`));
  await refused('hidden', { to: 'b', disks: 'copy' }, { message: /would not be encrypted/ });
});

test('local disks behind block filters and offsets migrate there and back with the same contents', async () => {
  for (const name of ['slice', 'debug', 'cor']) writeFileSync(at('a', name), randomBytes(2 * MIB));
  await clone(at('a', 'slow'), 'slow-base');
  const slow = `file.driver=qcow2,file.file.filename=${local('slow')}`;
  await start('filters', [
    ...drive('slice', `file=${local('slice')},format=raw,offset=65536,size=${MIB}`),
    ...drive('debug', `file=blkdebug::${local('debug')},format=raw`),
    ...drive('slow', `driver=throttle,throttle-group=limits,${slow}`),
    ...['-blockdev', `file,node-name=cor-file,filename=${local('cor')}`],
    ...['-blockdev', 'raw,node-name=cor-raw,file=cor-file'],
    ...['-blockdev', 'copy-on-read,node-name=cor,file=cor-raw', ...device('cor')],
  ]);
  const ids = ['slice', 'debug', 'slow', 'cor'];
  for (const [turn, to] of ['b', 'a'].entries()) {
    const wanted: Buffer[] = [];
    for (const id of ids) {
      await monitor('filters', (qmp) => asGuest(qmp, `${id}-dev`, `write -P ${turn + 1} 4k 8k`));
      wanted.push(await read('filters', id));
    }
    assert.equal((await migrate('filters', { to, disks: 'auto' })).disks.length, ids.length);
    for (const [index, id] of ids.entries())
      assert.ok((await read('filters', id)).equals(wanted[index] as Buffer), `${id} on ${to}`);
  }
});

test("a shared overlay migrates only if the destination's backing file matches, even if the source's was deleted", async () => {
  const overlay = shared('clone.qcow2');
  const content = await clone(overlay, 'latest');
  await start('clone', drive('top', `file=${overlay},format=qcow2`), [overlay]);
  writeFileSync(at('b', 'latest'), almost(content));
  await refused('clone', { to: 'b' }, { message: /latest, a backing file .* other content/ });
  for (const host of ['a', 'b']) rmSync(at(host, 'latest'));
  await refused('clone', { to: 'b' }, { hint: /Keep the VM running.*\/proc\/\d+\/fd\/\d+/ });
  writeFileSync(at('b', 'latest'), content);
  await migrate('clone', { to: 'b' });
  assert.ok((await read('clone', 'top')).equals(content));
});

test("a renamed backing file and a CD image that differs on the destination are copied from QEMU's open files", async () => {
  const content = await clone(at('a', 'own.qcow2'), 'golden');
  const disc = randomBytes(8 * MIB);
  writeFileSync(at('a', 'seed.iso'), disc);
  writeFileSync(at('b', 'seed.iso'), almost(disc));
  const cdrom = ['-drive', `id=seed,media=cdrom,format=raw,file=${local('seed.iso')}`];
  await start('own', [...drive('top', `file=${local('own.qcow2')},format=qcow2`), ...cdrom]);
  renameSync(at('a', 'golden'), at('a', 'golden.old'));
  for (const host of ['a', 'b']) writeFileSync(at(host, 'golden'), almost(content));
  const onlyTop = { to: 'b', diskChoices: { top: 'copy' } };
  await refused('own', onlyTop, { message: /seed.iso, the medium of disk "seed", has other/ });
  await migrate('own', { to: 'b', disks: 'auto' });
  assert.ok((await read('own', 'top')).equals(content));
  assert.ok((await read('own', 'seed')).equals(disc));
});

test('a VM whose firmware file was replaced migrates with its loaded firmware, but a differing fw_cfg file is refused', async () => {
  const halting = Buffer.alloc(65_536, 0xf4);
  writeFileSync(at('a', 'code.fd'), halting);
  writeFileSync(at('a', 'config'), 'one');
  writeFileSync(at('b', 'config'), 'two');
  await start('uefi', [
    ...['-drive', `if=pflash,format=raw,readonly=on,file=${local('code.fd')}`],
    ...['-fw_cfg', `opt/config,file=${local('config')}`],
  ]);
  rmSync(at('a', 'code.fd'));
  for (const host of ['a', 'b']) writeFileSync(at(host, 'code.fd'), Buffer.alloc(65_536, 0x90));
  await refused('uefi', { to: 'b' }, { message: /config \(-fw_cfg\) has other content/ });
  writeFileSync(at('b', 'config'), 'one');
  const { warnings } = await migrate('uefi', { to: 'b' });
  assert.match(warnings.join(), /firmware .*code.fd differs/);
  const flash = { val: 2 ** 32 - halting.length, size: halting.length, filename: shared('flash') };
  await monitor('uefi', (qmp) => qmp.ask('pmemsave', flash));
  assert.ok(readFileSync(flash.filename).equals(halting));
});

test('a defined VM does not start on a host whose backing file has different content', async () => {
  const overlay = shared('defined.qcow2');
  const content = await clone(overlay, 'base');
  const args = [...machine('defined'), ...drive('top', `file=${overlay},format=qcow2`)];
  await on(a).defineVm('defined', { kind: 'qemu', args, sharedDisks: [overlay], localDisks: [] });
  writeFileSync(at('b', 'base'), almost(content));
  await assert.rejects(on(a).startVm('defined', 'b'), /base of "defined" has other/);
  for (const client of [a, b]) {
    const isFree = async () => (await on(client).status()).owners.every((o) => o.vm !== 'defined');
    await until(isFree, 'the failed start is unregistered');
  }
  writeFileSync(at('b', 'base'), content);
  assert.equal(await on(a).startVm('defined', 'b'), 'b');
});

/** On a busy machine, a host may report too late for a plan, or its checks may run out of time. */
function checkedPlan(goal: PlanGoal): Promise<Plan> {
  return until(async () => {
    const plan = await on(b).proposePlan(goal);
    const { moves: migrations } = plan;
    return migrations.length > 0 && migrations.every(({ problem }) => problem === null) && plan;
  }, 'every migration of the plan is checked');
}

test('an evacuation plan made on another host lists VMs blocked by local disks, and migrates them with disks auto', async () => {
  for (const name of ['data', 'cloud.iso']) writeFileSync(at('a', name), randomBytes(MIB));
  await start('stored', drive('data', `file=${local('data')},format=raw`));
  await start('seeded', ['-cdrom', local('cloud.iso')]);
  await start('bare', []);
  const goal = { type: 'evacuate', subject: 'a' } as const;
  const { moves: migrations, stays } = await checkedPlan(goal);
  const reasons = new Map(stays.map(({ vm, refusals }) => [vm, refusals[0]?.reason ?? '']));
  assert.deepEqual(
    migrations.map(({ vm }) => vm),
    ['bare'],
  );
  assert.match(reasons.get('stored') ?? '', /not declared shared/);
  assert.match(reasons.get('seeded') ?? '', /cloud.iso/);
  const { id } = await checkedPlan({ ...goal, disks: 'auto' });
  await on(b).runPlan(id);
  const hasRun = (plan: Plan): boolean => plan.id === id && plan.state === 'ended';
  const ended = await until(async () => (await on(b).plans()).find(hasRun), 'the plan ends');
  const states = ended.moves.map(({ state }) => state);
  assert.deepEqual(states, ['moved', 'moved', 'moved']);
});
