/** What `qemu.allow.paths` lets a VM from another host name. */
import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { BARE_LAUNCH } from '../../sim/hypervisor/source/launch.ts';
import { DEFAULT_QEMU } from '../../src/hypervisors/qemu/driver/qemu-guest.ts';
import {
  admitIncomingVmFiles,
  checkDefinedVmFilesAllowed,
  checkIncomingVmFilesAllowed,
} from '../../src/hypervisors/qemu/startup/allowed-files.ts';
import {
  inheritedPathsFileOf,
  writeInheritedPaths,
} from '../../src/hypervisors/qemu/startup/inherited-paths.ts';

const root = mkdtempSync(join(tmpdir(), 'dwcp-allowed-'));
after(() => rmSync(root, { recursive: true }));
const [vms, secret] = [join(root, 'vms'), join(root, 'secret')];
const host = { dataDir: join(root, 'data'), qemu: { ...DEFAULT_QEMU, allow: { paths: [vms] } } };
const REFUSED = { code: 'ERR_DWCP_UNSUPPORTED', hint: /qemu\.allow\.paths/ };

function overlayOf(backing: string, format = 'raw'): Buffer {
  const head = Buffer.alloc(512);
  head.write('514649fb00000002', 'hex');
  head.writeBigUInt64BE(128n, 8);
  head.writeUInt32BE(head.write(backing, 128), 16);
  head.write('e2792aca', 72, 'hex');
  head.writeUInt32BE(head.write(format, 80), 76);
  return head;
}

mkdirSync(vms);
writeFileSync(secret, '');
symlinkSync(secret, join(vms, 'link'));
writeFileSync(join(vms, 'leaks.qcow2'), overlayOf(secret));
writeFileSync(join(vms, 'web.qcow2'), overlayOf('base.raw'));
writeFileSync(join(vms, 'web.vmdk'), '# Disk DescriptorFile\nversion=1\n');

test('an ordinary VM passes the file allow-list when only its own directory is listed', async () => {
  const args = [
    `-drive id=root,file=${vms}/web.qcow2,format=qcow2 -drive file=${vms}/leaks.qcow2,format=raw`,
    '-drive if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE.fd -bios bios.bin',
    '-drive file=rbd:pool/web:id=admin -drive file=iscsi://san/iqn.2026-01.example:web/1',
    '-object memory-backend-file,id=ram0,size=1G,mem-path=/dev/shm -append root=/dev/vda',
    '-object rng-random,id=rng,filename=/dev/urandom -netdev user,id=n,net=10.0.2.0/24',
    `-fw_cfg name=opt/config,file=${vms}/config -serial file:@RUN@/serial -vnc unix:${vms}/vnc`,
  ].flatMap((line) => line.split(' '));
  await assert.doesNotReject(() => checkDefinedVmFilesAllowed(host, 'web', args));
});

test('a file outside the allow-list is refused in every QEMU option syntax, and accepted if no list is set', async () => {
  for (const line of [
    secret,
    `-drive file=${secret}`,
    `-drive file=${vms}/../secret`,
    `-drive file=${vms}/link`,
    `-drive file=${vms}/leaks.qcow2`,
    `-drive file=${vms}/web.vmdk`,
    `-drive file=${vms}/web.qcow2,backing.file.filename=${secret}`,
    '-drive file=/usr/share/OVMF/OVMF_VARS.fd,if=pflash',
    '-drive file=fat:rw:etc',
    `-drive file=rbd:pool/web:conf=${secret}`,
    `-blockdev {"driver":"raw","file":{"driver":"file","filename":"${secret}"}}`,
    `-cdrom ${vms}/a,/../../secret`,
    `-serial file:${secret}`,
    '-serial file:@RUN@/../../log',
    '-chardev null,id=c,logfile=new',
    `-smbios file=${secret}`,
    `-global e1000.romfile=${secret}`,
    '-virtfs local,path=etc,mount_tag=t',
    '-object memory-backend-file,id=m,mem-path=/dev/shm/other',
  ]) {
    await assert.rejects(
      () => checkDefinedVmFilesAllowed(host, 'web', line.split(' ')),
      REFUSED,
      line,
    );
    await checkDefinedVmFilesAllowed({ ...host, qemu: DEFAULT_QEMU }, 'web', line.split(' '));
  }
});

test('the allow-list also covers the TPM state, pid file and working directory of an incoming VM', async () => {
  const arrive = (launch: object) => () =>
    checkIncomingVmFilesAllowed(host, {
      kind: 'qemu',
      name: 'web',
      memoryBytes: 2 ** 20,
      pageBytes: 4096,
      machine: {},
      launch: { ...BARE_LAUNCH, namedFiles: [], ...launch },
    });
  const tpm = { version: '2.0', identity: null, keys: [], handsOverLock: true, permissions: {} };
  await assert.doesNotReject(
    arrive({ tpm: { ...tpm, statePath: `${vms}/tpm` }, pidFile: `${vms}/pid` }),
  );
  await assert.rejects(arrive({ tpm: { ...tpm, statePath: secret } }), REFUSED);
  await assert.rejects(arrive({ pidFile: secret }), REFUSED);
  await assert.rejects(arrive({ folder: root, args: ['-kernel', 'secret'] }), REFUSED);
});

test('a snapshot of an allowed or inherited disk is allowed wherever it is, and one of another file is not', async () => {
  const upgraded = { ...host, dataDir: mkdtempSync(join(root, 'upgraded-')) };
  const overlay = (name: string, backing: string, format?: string): string => {
    writeFileSync(join(root, name), overlayOf(backing, format));
    return join(root, name);
  };
  const start = (vm: string, disk: string) =>
    checkDefinedVmFilesAllowed(upgraded, vm, ['-hda', disk]);
  const inherited = overlay('inherited', secret);
  const entry = { vm: 'old', paths: [inherited], isComplete: true };
  writeInheritedPaths(upgraded.dataDir, { paths: [], vms: [entry] });
  await start('web', overlay('vms/second', overlay('first', 'vms/base.raw'), 'qcow2'));
  await start('web', join(root, 'first'));
  await start('old', overlay('above', inherited, 'qcow2'));
  for (const disk of [
    join(root, 'above'),
    overlay('a', 'vms/link'),
    overlay('b', 'vms/leaks.qcow2', 'qcow2'),
  ])
    await assert.rejects(start('web', disk), REFUSED, disk);
});

test('after an upgrade, a VM keeps the paths that it had or first arrives with, and no other VM gets them', async () => {
  const upgraded = { dataDir: mkdtempSync(join(root, 'upgraded-')), qemu: DEFAULT_QEMU };
  writeInheritedPaths(upgraded.dataDir, {
    paths: [vms],
    vms: [
      { vm: 'stopped', paths: ['/srv/old.raw'], isComplete: true },
      { vm: 'running', paths: [], isComplete: false },
    ],
  });
  const start =
    (vm: string, disk: string, on: typeof upgraded = upgraded) =>
    () =>
      checkDefinedVmFilesAllowed(on, vm, ['-hda', disk]);
  await assert.doesNotReject(start('stopped', '/srv/old.raw'));
  await assert.doesNotReject(start('new', `${vms}/new.raw`));
  await assert.rejects(start('new', '/srv/old.raw'), REFUSED);
  for (const vm of ['stopped', 'running']) await assert.rejects(start(vm, secret), REFUSED);

  const arriving = (pidFile: string) => ({
    kind: 'qemu' as const,
    name: 'running',
    memoryBytes: 2 ** 20,
    pageBytes: 4096,
    machine: {},
    launch: { ...BARE_LAUNCH, namedFiles: [], pidFile },
  });
  await checkIncomingVmFilesAllowed(upgraded, arriving('/run/dry-run.pid'));
  for (let count = 0; count < 2; count += 1)
    await admitIncomingVmFiles(upgraded, arriving('/run/vm.pid'));
  await assert.rejects(() => admitIncomingVmFiles(upgraded, arriving('/run/dry-run.pid')), REFUSED);

  writeFileSync(inheritedPathsFileOf(upgraded.dataDir), '{');
  await assert.rejects(start('new', secret), { code: 'ERR_DWCP_STORAGE' });
  const open = { ...upgraded, qemu: { ...DEFAULT_QEMU, allow: { paths: ['/'] } } };
  await assert.doesNotReject(start('new', secret, open));
});
