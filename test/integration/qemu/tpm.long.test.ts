/** VMs with an emulated TPM, on separate hosts. */
import assert from 'node:assert/strict';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import {
  allPids,
  commandLine,
  linkTargetOf,
  readTextOrEmpty,
} from '../../../src/hypervisors/process/find.ts';
import { clientOf, ready, settled } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { qemu } from './hosts.ts';
import { IDLE_GUEST } from './idle-guest.ts';
import { askTpm, hexOf, TPM2, TPM12 } from './tpm-driver.ts';

const cluster = await startSeparateCluster({ settings: { qemu, group: { electionMs: 600 } } });
after(() => cluster.stop());
const { local, shared } = cluster;

const agent = (host: string) => clientOf(cluster, host);
const tpm = (host: string, vm: string, ...commands: string[]): Promise<string> =>
  askTpm(cluster.host(host).file(`${vm}.qtest`), ...commands);
const holds = async (host: string, vm: string, text: string): Promise<void> =>
  assert.match(await tpm(host, vm, TPM2.read), new RegExp(hexOf(text)));

function machine(vm: string, socket: string): readonly string[] {
  return [
    ...[...IDLE_GUEST, '-qtest', `unix:${local}/${vm}.qtest,server=on,wait=off`],
    ...['-qtest-log', 'none', '-chardev', `socket,id=swtpm,path=${socket}`],
    ...['-tpmdev', 'emulator,id=tpm0,chardev=swtpm', '-device', 'tpm-tis,tpmdev=tpm0'],
  ];
}

function swtpmsOn(host: string): readonly number[] {
  const network = linkTargetOf(`/proc/${cluster.host(host).pid}/ns/net`);
  return allPids().filter(
    (pid) =>
      readTextOrEmpty(`/proc/${pid}/comm`) === 'swtpm\n' &&
      linkTargetOf(`/proc/${pid}/ns/net`) === network,
  );
}

async function startSwtpm(host: string, vm: string, directory: string, ...options: string[]) {
  const control = `type=unixio,path=${local}/${vm}.sock`;
  await cluster.host(host).run('mkdir', '-p', directory);
  await cluster
    .host(host)
    .run(
      'swtpm',
      'socket',
      '-d',
      '-t',
      '--tpmstate',
      `dir=${directory}`,
      '--ctrl',
      control,
      ...options,
    );
}

async function adopt(vm: string, directory: string, ...options: string[]): Promise<void> {
  await startSwtpm('a', vm, directory, ...options);
  const { qmpPath } = await cluster.host('a').startQemu(qemu, machine(vm, `${local}/${vm}.sock`));
  await agent('a').startGuest('qemu', vm, { qmpPath });
}

async function migrate(vm: string, from: string, to: string): Promise<void> {
  await settled(cluster);
  await agent(from).migrate(vm, { to }, () => {});
  await settled(cluster);
}

function pidOf(host: string, vm: string): Promise<number> {
  const listed = async () => (await agent(host).guests()).find(({ name }) => name === vm)?.pid;
  return until(listed, `${vm} is listed on ${host}`);
}

async function stop(host: string, vm: string): Promise<void> {
  await settled(cluster);
  await agent(host).stopVm(vm, true);
  await until(() => ['a', 'b', 'c'].flatMap(swtpmsOn).length === 0, 'no swtpm is left');
  await ready(cluster);
}

for (const [place, parent] of Object.entries({ local, shared })) {
  test(`a TPM 2.0 with ${place} state migrates there and back`, async () => {
    const directory = join(parent, place);
    await adopt(place, directory, '--tpm2');
    await tpm('a', place, TPM2.startup, TPM2.extend, TPM2.defineIndex, TPM2.write('at a'));
    const pcr = await tpm('a', place, TPM2.readPcr);
    await migrate(place, 'a', 'b');
    await holds('b', place, 'at a');
    await tpm('b', place, TPM2.write('at b'));
    await until(() => swtpmsOn('a').length === 0, "the source's swtpm ends");
    if (place === 'local') {
      await cluster.crash('b');
      await cluster.restart('b');
      await ready(cluster);
      await pidOf('b', place);
    }
    if (place === 'shared') {
      // An agent also recognises a swtpm that dwcp started, when its VM is adopted again.
      const args = commandLine(await pidOf('b', place));
      const qmpPath = /unix:([^,]+\/qmp),/.exec(args.join(' '))?.[1];
      await agent('b').releaseGuest(place);
      await ready(cluster);
      await agent('b').startGuest('qemu', place, { qmpPath });
    }
    await migrate(place, 'b', 'a');
    assert.equal(await tpm('a', place, TPM2.readPcr), pcr);
    await holds('a', place, 'at b');
    await tpm('a', place, TPM2.write('back'));
    await stop('a', place);

    // The operator finds the last state under the name that it always had.
    await adopt(place, directory, '--tpm2');
    await tpm('a', place, TPM2.startup);
    await holds('a', place, 'back');
    await stop('a', place);
  });
}

test('a TPM 1.2 migrates, and its swtpm exits when QEMU crashes', async () => {
  await adopt('old', join(local, 'old'));
  const pcr = await tpm('a', 'old', TPM12.startup, TPM12.extend, TPM12.readPcr);
  await agent('a').checkMove('old', { to: 'b' });
  assert.ok(!existsSync(cluster.host('b').file('old')));
  await migrate('old', 'a', 'b');
  assert.equal(await tpm('b', 'old', TPM12.readPcr), pcr);
  assert.ok(existsSync(cluster.host('b').file('old/tpm-00.permall')));
  process.kill(await pidOf('b', 'old'), 'SIGKILL');
  await until(() => swtpmsOn('b').length === 0, 'the swtpm ends');
});

test('an encrypted TPM state migrates only if the destination already runs swtpm with the key; a dry run leaves it running', async () => {
  writeFileSync(join(shared, 'key'), 'ab'.repeat(16));
  const options = [join(local, 'secret'), '--tpm2', '--key', `file=${shared}/key`] as const;
  await adopt('secret', ...options);
  await tpm('a', 'secret', TPM2.startup, TPM2.defineIndex, TPM2.write('secret'));
  await assert.rejects(
    agent('a').migrate('secret', { to: 'b' }, () => {}),
    /encrypted \(swtpm --key\)/,
  );
  await settled(cluster);
  await startSwtpm('b', 'secret', ...options);
  const waiting = swtpmsOn('b');
  await agent('a').checkMove('secret', { to: 'b' });
  assert.deepEqual(swtpmsOn('b'), waiting);
  await migrate('secret', 'a', 'b');
  assert.deepEqual(swtpmsOn('b'), waiting);
  await holds('b', 'secret', 'secret');
  await stop('b', 'secret');
});

test('a cancelled migration leaves a shared TPM state unchanged', async () => {
  const directory = join(shared, 'stays');
  await adopt('stays', directory, '--tpm2');
  await tpm('a', 'stays', TPM2.startup, TPM2.defineIndex, TPM2.write('stays'));
  const files = () => [readdirSync(directory), readFileSync(join(directory, 'tpm2-00.permall'))];
  const before = files();
  let held = '';
  const migration = agent('a').migrate(
    'stays',
    { to: 'b', hold: true },
    ({ hold, migrationId }) => {
      if (hold?.isHolding) held = migrationId;
    },
  );
  const cancelled = assert.rejects(migration, { code: 'ERR_DWCP_CANCELLED' });
  await until(() => held !== '' && swtpmsOn('b').length === 1, 'the destination has a swtpm');
  await agent('a').cancel(held);
  await cancelled;
  await until(() => !readdirSync(directory).some((name) => name.startsWith('dwcp-')), 'it is gone');
  assert.deepEqual(files(), before);
  await holds('a', 'stays', 'stays');
  await stop('a', 'stays');
});

test('a defined VM gets a new TPM at its first start, and later starts only with its latest TPM state', async () => {
  const directory = join(local, 'defined');
  mkdirSync(cluster.host('a').file('defined'));
  const args = machine('defined', `${directory}/socket`);
  const spec = { kind: 'qemu', args, sharedDisks: [], localDisks: [directory] } as const;
  await agent('a').defineVm('defined', spec);
  await ready(cluster);
  await agent('a').startVm('defined');
  await tpm('a', 'defined', TPM2.startup, TPM2.defineIndex, TPM2.write('at a'));
  await migrate('defined', 'a', 'b');
  await tpm('b', 'defined', TPM2.write('at b'));
  await stop('b', 'defined');
  await assert.rejects(agent('a').startVm('defined', 'a'), /last writes in .* on "b"/);

  const state = cluster.host('b').file('defined');
  renameSync(state, `${state}.away`);
  mkdirSync(state);
  await assert.rejects(agent('a').startVm('defined'), /has no TPM state/);
  await ready(cluster);
  renameSync(`${state}.away`, state);
  assert.equal(await agent('a').startVm('defined'), 'b');
  await tpm('b', 'defined', TPM2.startup);
  await holds('b', 'defined', 'at b');
  await stop('b', 'defined');

  // The state on "a" is known to be old even if the log is overruled.
  await agent('a').defineVm('defined', { ...spec, disksAreCurrent: true });
  await assert.rejects(agent('a').startVm('defined', 'a'), /is out of date/);

  rmSync(cluster.host('a').file('defined'), { recursive: true });
  mkdirSync(cluster.host('a').file('defined'));
  await assert.rejects(agent('a').startVm('defined', 'a'), { hint: /--state-is-lost/ });
  assert.equal(await agent('b').startVm('defined', 'a', true), 'a');
  await stop('a', 'defined');
});
