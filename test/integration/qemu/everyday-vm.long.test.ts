/**
 * A VM as people run them: UEFI, a TPM, a bridge, VNC, a cloud-init disc, a qcow2 disk, and a user
 * of its own.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, test } from 'node:test';
import {
  linkTargetOf,
  pidsWithArgument,
  readTextOrEmpty,
} from '../../../src/hypervisors/process/find.ts';
import { effectiveIdsOf } from '../../../src/hypervisors/vmm/host/account.ts';
import { MIB, makeQcow2 } from '../../disks/images.ts';
import { clientOf, ready, settled } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { qemu } from './hosts.ts';
import { GuestShell, shellGuest } from './shell-guest.ts';
import { hexOf, TPM2 } from './tpm-driver.ts';

const NOBODY = 65_534;
const OVMF = '/usr/share/OVMF';
const VARIABLES = '/sys/firmware/efi/efivars';
const VENDOR = '0d0c0b0a-1111-2222-3333-444444444444';

// A file stands in for the power switch.
const cluster = await startSeparateCluster({}, ({ shared }) => ({
  settings: {
    qemu,
    group: { electionMs: 1000 },
    fencing: { command: ['test', '-e', join(shared, '@HOST@.off')], afterMs: 1000 },
  },
}));
after(() => cluster.stop());
const agent = (host: string) => clientOf(cluster, host);
const screenOf = (vm: string) => () =>
  readTextOrEmpty(join(cluster.shared, `${vm}.log`)).slice(-2000);

/** Creates the VM's files in `here`, which its hosts see as `there`, and starts it on host a. */
async function start(vm: string, number: number, here: string, there: string): Promise<string> {
  const address = `10.77.0.${100 + number}`;
  mkdirSync(join(here, 'tpm'), { recursive: true });
  await makeQcow2(join(here, 'root.qcow2'), 64 * MIB);
  copyFileSync(`${OVMF}/OVMF_VARS_4M.fd`, join(here, 'nvram.fd'));
  execFileSync('chown', ['-R', `${NOBODY}:${NOBODY}`, here]);
  const args = [
    ...['-machine', 'q35', '-accel', 'tcg', '-m', '256M', '-nodefaults', '-device', 'VGA'],
    ...['-drive', `if=pflash,format=raw,readonly=on,file=${OVMF}/OVMF_CODE_4M.fd`],
    ...['-drive', `if=pflash,format=raw,file=${there}/nvram.fd`],
    ...['-drive', `if=virtio,id=root,format=qcow2,file=${there}/root.qcow2`],
    ...['-chardev', `socket,id=swtpm,path=${there}/tpm/socket`],
    ...['-tpmdev', 'emulator,id=tpm0,chardev=swtpm', '-device', 'tpm-crb,tpmdev=tpm0'],
    ...['-netdev', 'bridge,id=net0,br=br0'],
    ...['-device', `virtio-net-pci,netdev=net0,mac=52:54:00:00:00:0${number}`],
    ...['-vnc', `${cluster.host('a').address}:1`, '-serial', `file:${cluster.shared}/${vm}.log`],
    ...['-run-with', 'user=nobody', ...shellGuest(cluster.shared, address)],
  ];
  const files = ['root.qcow2', 'nvram.fd', 'tpm'].map((name) => join(there, name));
  const [sharedDisks, localDisks] = here === there ? [files, []] : [[], files];
  await agent('a').defineVm(vm, { kind: 'qemu', args, sharedDisks, localDisks });
  await ready(cluster);
  await agent('a').startVm(vm, 'a');
  return address;
}

/** Stores the word in the TPM, as a new UEFI variable, and on the disk. */
async function remember(shell: GuestShell, word: string): Promise<void> {
  await shell.tpm(TPM2.write(word));
  await shell.tpm(TPM2.extend);
  // The first four bytes make the variable non-volatile.
  await shell.run(
    `printf '\\7\\0\\0\\0${word}' > /value; dd if=/value of=${VARIABLES}/${word}-${VENDOR}`,
  );
  await shell.run(`echo ${word} | dd of=/dev/vda bs=4k conv=sync,fsync`);
}

async function recalls(shell: GuestShell, word: string): Promise<void> {
  assert.match(await shell.tpm(TPM2.read), new RegExp(hexOf(word)));
  await shell.run('echo 3 > /proc/sys/vm/drop_caches');
  assert.equal(await shell.run(`tail -c +5 ${VARIABLES}/${word}-${VENDOR}`), word);
  assert.equal(await shell.run('head -n 1 /dev/vda'), word);
  assert.equal(await shell.run('cat /seed/user-data'), '#cloud-config');
}

async function runsOn(host: string, vm: string): Promise<void> {
  const listed = async () => (await agent(host).guests()).find(({ name }) => name === vm);
  const { pid, consoles } = await until(listed, `${vm} is listed on ${host}`);
  assert.deepEqual(consoles, [`vnc://${cluster.host(host).address}:5901`]);
  const networkOf = (each: number) => linkTargetOf(`/proc/${each}/ns/net`);
  const swtpms = pidsWithArgument('--tpmstate').filter(
    (each) => networkOf(each) === networkOf(pid),
  );
  assert.deepEqual(
    [pid, ...swtpms].map((each) => effectiveIdsOf(each)?.uid),
    [NOBODY, NOBODY],
  );
}

test('a VM with local files migrates there and back, and keeps its network connection, TPM PCRs and NVRAM', async (t) => {
  const address = await start('desk', 1, cluster.host('a').file('desk'), `${cluster.local}/desk`);
  const shell = await GuestShell.open(address, screenOf('desk'));
  t.after(async () => {
    shell.close();
    await agent('a').stopVm('desk', true);
  });
  const measured = () => shell.run(`cat /sys/class/tpm/tpm0/pcr-sha256/*; md5sum ${VARIABLES}/*`);
  await shell.tpm(TPM2.defineIndex);
  let nvram = cluster.host('a').file('desk/nvram.fd');
  for (const [from, to, word] of [
    ['a', 'b', 'there'],
    ['b', 'a', 'back'],
  ] as const) {
    await remember(shell, word);
    const before = { inGuest: await measured(), flash: readFileSync(nvram) };
    assert.ok(before.flash.includes(word));
    const receipt = await agent(from).migrate('desk', { to, disks: 'copy' }, () => {});
    await settled(cluster);
    assert.deepEqual([receipt.verified, receipt.warnings], [true, []]);
    const copy = receipt.disks.find(({ sizeBytes }) => sizeBytes === before.flash.length);
    assert.ok(copy?.file, `the NVRAM is among ${JSON.stringify(receipt.disks)}`);
    nvram = `/proc/${cluster.host(to).pid}/root${copy.file}`;
    assert.ok(readFileSync(nvram).equals(before.flash), `${copy.file} is the same NVRAM`);
    assert.equal(await measured(), before.inGuest);
    await recalls(shell, word);
    await runsOn(to, 'desk');
  }
});

test('a VM with shared files restarts on another host, with its latest data, after its host has died', async (t) => {
  const directory = join(cluster.shared, 'server');
  const address = await start('server', 2, directory, directory);
  const first = await GuestShell.open(address, screenOf('server'));
  t.after(() => first.close());
  await first.tpm(TPM2.defineIndex);
  await remember(first, 'old');
  await agent('a').migrate('server', { to: 'b' }, () => {});
  await remember(first, 'last');
  await settled(cluster);

  await cluster.host('b').powerOff();
  writeFileSync(join(cluster.shared, 'b.off'), '');
  const second = await GuestShell.open(address, screenOf('server'));
  t.after(() => second.close());
  await recalls(second, 'last');
  const newOwner = async () =>
    (await agent('a').status()).owners.find(({ vm, owner }) => vm === 'server' && owner !== 'b');
  await runsOn((await until(newOwner, 'host a knows the new owner')).owner ?? '', 'server');
});
