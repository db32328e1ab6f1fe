import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { UNCONFINED } from '../../sim/hypervisor/source/launch.ts';
import { inlineConfigFiles, parseConfigFile } from '../../src/hypervisors/qemu/config-files.ts';
import { admitAccount } from '../../src/hypervisors/qemu/confinement/admission.ts';
import {
  filesCreatedByQemu,
  withAppendingOutputs,
} from '../../src/hypervisors/qemu/host-files/created-files.ts';
import {
  createMissingDirectories,
  requireDirectoryAvailable,
} from '../../src/hypervisors/qemu/host-files/directories.ts';
import {
  dryRunArguments,
  supportsDryRun,
} from '../../src/hypervisors/qemu/host-files/dry-run-arguments.ts';
import { writePidFile } from '../../src/hypervisors/qemu/host-files/pid-file.ts';
import { readMonitors } from '../../src/hypervisors/qemu/monitors.ts';
import { privilegeDropArguments } from '../../src/hypervisors/qemu/startup/confined-start.ts';
import { killRunProcesses } from '../../src/hypervisors/qemu/startup/managed.ts';
import { readCommandLine } from '../../src/hypervisors/vmm/command-line.ts';
import { resolveAccountNames } from '../../src/hypervisors/vmm/host/account.ts';
import { launchQemu } from '../../src/hypervisors/vmm/launch.ts';
import { confinementSchema } from '../../src/ports/qemu/process-setup.ts';
import type { NamedId } from '../../src/ports/vmm/account.ts';
import { testQemu } from '../disks/images.ts';

const BARE = ['-machine', 'pc', '-m', '16M', '-nodefaults', '-display', 'none', '-S'];
const NOBODY = await resolveAccountNames({ uid: 65_534, gid: 65_534, groups: [] });
const skip = process.getuid?.() === 0 ? false : 'changing the user needs root';

function scratch(t: TestContext): string {
  const directory = fs.mkdtempSync(join(tmpdir(), 'dwcp-needs-'));
  t.after(() => fs.rmSync(directory, { recursive: true, force: true }));
  return directory;
}

async function startOnce(t: TestContext, args: readonly string[]): Promise<void> {
  const runDirectory = scratch(t);
  await launchQemu(testQemu(), [...BARE, ...args], runDirectory).finally(() =>
    killRunProcesses(runDirectory),
  );
}

const LOGS = ['serial', 'shared', 'debug', 'file', 'copy', 'capture'];

/** Arguments that write each of `LOGS` in the folder, which already has them. */
function withLogs(directory: string): readonly string[] {
  for (const name of LOGS) fs.writeFileSync(join(directory, name), 'earlier');
  return [
    ...['-serial', `file:${directory}/serial`, '-serial', `mon:file:${directory}/shared`],
    ...['-debugcon', `file:${directory}/debug`, '-chardev', `file,id=f,path=${directory}/file`],
    ...['-chardev', `null,id=n,logfile=${directory}/copy`, '-netdev', 'hubport,id=h,hubid=0'],
    ...[
      '-object',
      `{"qom-type":"filter-dump","id":"d","netdev":"h","file":"${directory}/capture"}`,
    ],
    ...['-parallel', `unix:${directory}/waits,server=on`],
  ];
}

test('a destination QEMU does not truncate existing log files or wait for a client on a server socket', async (t) => {
  const directory = scratch(t);
  const args = withLogs(directory);
  assert.deepEqual(
    filesCreatedByQemu(args),
    [...LOGS, 'waits'].map((name) => join(directory, name)),
  );
  await startOnce(t, await withAppendingOutputs(args, directory));
  for (const name of LOGS) assert.match(fs.readFileSync(join(directory, name), 'utf8'), /^earlier/);
  assert.ok(fs.statSync(join(directory, 'capture.1')).size > 0);
});

test('the QEMU of a dry run changes no file, replaces no socket and connects to no server', async (t) => {
  const directory = scratch(t);
  let clients = 0;
  const [local, remote] = [createServer(), createServer()];
  for (const server of [local, remote]) {
    server.on('connection', (socket) => void (socket.destroy() && clients++));
    t.after(() => server.close());
  }
  await Promise.all([
    once(local.listen(join(directory, 'server')), 'listening'),
    once(remote.listen(0, '127.0.0.1'), 'listening'),
  ]);
  const { port } = remote.address() as AddressInfo;
  const args = [
    ...withLogs(directory),
    ...['-chardev', `socket,id=takes,path=${directory}/server,server=on,wait=off`],
    ...['-chardev', `socket,id=calls,path=${directory}/server`, '-serial', `tcp:127.0.0.1:${port}`],
    ...['-chardev', `pty,id=p,path=${directory}/link`, '-vnc', `unix:${directory}/vnc`],
    ...['-audiodev', `wav,id=a,path=${directory}/sound`, '-device', 'AC97,audiodev=a'],
    ...['-netdev', `socket,id=s,connect=127.0.0.1:${port}`],
    ...[
      '-netdev',
      `{"type":"stream","id":"t","addr":{"type":"unix","path":"${directory}/server"}}`,
    ],
    ...['-object', `memory-backend-file,id=m,size=1M,share=on,mem-path=${directory}/memory`],
  ];
  const inspect = () =>
    fs.readdirSync(directory).map((name) => {
      const { ino, size, ctimeMs } = fs.lstatSync(join(directory, name));
      return { name, ino, size, ctimeMs };
    });
  const before = inspect();
  await startOnce(t, await dryRunArguments('vm', args, directory));
  assert.deepEqual([inspect(), clients], [before, 0]);

  const tried =
    (...more: string[]) =>
    () =>
      dryRunArguments('vm', more, directory);
  await assert.rejects(tried('-serial', `telnet::${port},server=on`), /port \d+, which is in use/);
  await assert.rejects(tried('-nic', `user,hostfwd=tcp:127.0.0.1:${port}-:22`), /in use/);
  await assert.rejects(tried('-serial', 'unix:absent'), /needs absent, which this host lacks/);
  await assert.rejects(tried('-chardev', 'pipe,id=p,path=absent'), /lacks/);
  assert.deepEqual(
    [supportsDryRun(args), supportsDryRun(['-device', 'vhost-user-fs-pci'])],
    [true, false],
  );
});

test("a VM's user and groups are accepted only if their names and ids match this host's and are allowed", {
  skip,
}, async () => {
  const admit = (changes: object, allowed = {}) =>
    admitAccount('vm', { ...UNCONFINED, account: { ...NOBODY, ...changes } }, allowed);
  const user = (id: number, name: string | null): { user: NamedId } => ({ user: { id, name } });
  assert.deepEqual(await admit({}), NOBODY);
  await assert.rejects(admit(user(54_321, 'dwcp-absent')), { hint: /useradd .*54321 dwcp-absent/ });
  await assert.rejects(admit(user(54_321, 'nobody')), /has the number 65534/);
  await assert.rejects(admit(user(65_534, 'web')), /65534 is the user nobody/);
  await assert.rejects(admit(user(65_534, null)), /65534 is the user nobody/);
  await assert.rejects(admit(user(0, 'web')), /0 is the user root/);
  await assert.rejects(admit({ groups: [{ id: 0, name: 'kvm' }] }), /0 is the group root/);

  const inRoot = { groups: [{ id: 0, name: 'root' }] };
  await assert.rejects(admit({}, { users: ['qemu'] }), /does not allow/);
  await assert.rejects(admitAccount('vm', UNCONFINED, { users: ['nobody'] }), /root \(0\)/);
  await assert.rejects(admit(inRoot, { users: ['nobody'] }), /group root/);
  assert.notEqual(await admit(inRoot, { users: ['65534'], groups: ['root'] }), null);
  assert.ok(!confinementSchema.safeParse({ ...UNCONFINED, account: user(-1, null) }).success);
});

test('privileges are dropped with -runas and -chroot, or with -run-with, whichever the QEMU supports', () => {
  const confinement = { ...UNCONFINED, account: NOBODY, root: '/a,b' };
  assert.deepEqual(privilegeDropArguments(confinement, '\n-chroot dir\n-runas user'), [
    '-runas',
    '65534:65534',
    '-chroot',
    '/a,b',
  ]);
  assert.deepEqual(privilegeDropArguments(confinement, '\n-run-with [chroot=dir]'), [
    '-run-with',
    'user=65534:65534',
    '-run-with',
    'chroot=/a,,b',
  ]);
});

test("directories for a VM are created only under allowed paths, and belong to the VM's user or to root", {
  skip,
}, async (t) => {
  const directory = scratch(t);
  const top = join(directory, 'top');
  fs.mkdirSync(top);
  fs.symlinkSync(directory, join(top, 'link'));
  const check = (path: string) => () =>
    requireDirectoryAvailable('vm', path, { directories: [top] });
  for (const path of ['top2/x', 'top/../x', 'top/link/x', 'top/systemd/x', 'top/cron.d']) {
    await assert.rejects(check(`${directory}/${path}`), { hint: /qemu\.allow\.directories/ }, path);
  }
  const [outer, inner] = [join(top, 'outer'), join(top, 'outer/inner')];
  await check(inner)();
  const asked = (uid: number) => ({ uid, gid: uid, mode: 0o6777 });
  const permissions = { [top]: asked(65_534), [outer]: asked(1), [inner]: asked(65_534) };
  await createMissingDirectories(inner, { permissions, account: NOBODY });
  assert.deepEqual(
    [top, outer, inner].map((path) => fs.statSync(path).uid),
    [0, 0, 65_534],
  );
  assert.equal(fs.statSync(inner).mode & 0o7777, 0o775);
});

test('writing a pid file replaces a stale one, but not an unrelated file or the pid file of a live process', async (t) => {
  const path = join(scratch(t), 'pid');
  const after = async (former: string): Promise<string> => {
    fs.writeFileSync(path, former);
    await writePidFile(path, 77);
    return fs.readFileSync(path, 'utf8');
  };
  for (const kept of ['text', `${process.pid}`]) assert.equal(await after(kept), kept);
  assert.equal(await after('99999999\n'), '77\n');
});

test('a pid file from before the boot is replaced even if its pid is in use again', async (t) => {
  const path = join(scratch(t), 'pid');
  fs.writeFileSync(path, `${process.pid}\n`);
  fs.utimesSync(path, 1, 1);
  await writePidFile(path, 77);
  assert.equal(fs.readFileSync(path, 'utf8'), '77\n');
});

test("a monitor that connects to another program's socket is not listed among the VM's monitor sockets", () => {
  const events = ['-chardev', 'socket,id=e,path=/run/events,reconnect=5', '-mon', 'e,mode=control'];
  assert.deepEqual(
    readMonitors(readCommandLine([...events, '-qmp', 'unix:/run/other']), '/', ''),
    [],
  );
});

test('a -readconfig file is converted to options that QEMU accepts, or refused with the file or line named', async (t) => {
  const directory = scratch(t);
  const lines = [
    ...['# a comment', '[memory]', '  size = "32"', '[smp-opts]', '  cpus = "2"', ''],
    ...['[object "r"]', '  qom-type = "rng-builtin"', '[name]', '  guest = "a,b"'],
    ...['[device]', '  driver = "virtio-rng-pci"', '  rng = "r"'],
  ];
  fs.writeFileSync(join(directory, 'vm.cfg'), lines.join('\n'));
  const args = await inlineConfigFiles(['--readconfig', 'vm.cfg', '-usb'], directory);
  assert.deepEqual(args, [
    ...['-m', 'size=32', '-smp', 'cpus=2', '-object', 'id=r,qom-type=rng-builtin'],
    ...['-name', 'guest=a,,b', '-device', 'driver=virtio-rng-pci,rng=r', '-usb'],
  ]);
  await startOnce(t, args);
  await assert.rejects(
    () => inlineConfigFiles(['-readconfig', 'gone'], directory),
    /-readconfig .*ENOENT/,
  );
  await assert.rejects(
    () => inlineConfigFiles(['-readconfig', '.'], directory),
    /not a regular file/,
  );
  for (const text of ['secret', '[plugin]', 'key = "secret"']) {
    assert.throws(() => parseConfigFile(text, 'f'), /: dwcp cannot express line 1 as a [\w -]+$/);
  }
});
