/** What a QEMU that dwcp starts shows to the other users of its host. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { UNCONFINED } from '../../sim/hypervisor/source/launch.ts';
import { commandLine } from '../../src/hypervisors/process/find.ts';
import { confinementOf } from '../../src/hypervisors/qemu/confinement/confinement.ts';
import { describeLaunch } from '../../src/hypervisors/qemu/launch/launch-parameters.ts';
import {
  type ProvisionedStartOptions,
  provisionAndLaunch,
} from '../../src/hypervisors/qemu/startup/host-needs.ts';
import { killRunProcesses } from '../../src/hypervisors/qemu/startup/managed.ts';
import { withSecretsInFiles } from '../../src/hypervisors/qemu/startup/secret-files.ts';
import { readDrives } from '../../src/hypervisors/vmm/inventory.ts';
import { openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import { WarningCollector } from '../../src/protocols/migration/warnings.ts';
import { testQemu } from '../disks/images.ts';

const BARE = ['-machine', 'pc', '-m', '16M', '-nodefaults', '-display', 'none', '-S'];

function scratch(t: TestContext): string {
  const directory = fs.mkdtempSync(join(tmpdir(), 'dwcp-privacy-'));
  t.after(async () => {
    await killRunProcesses(directory);
    fs.rmSync(directory, { recursive: true, force: true });
  });
  return directory;
}

function start(
  directory: string,
  args: readonly string[],
  options: Partial<ProvisionedStartOptions> = {},
): Promise<RunningQemu> {
  return provisionAndLaunch({
    vm: 'web',
    qemu: testQemu(),
    args: [...BARE, ...args],
    runDirectory: directory,
    workingDirectory: directory,
    descriptors: [],
    confinement: UNCONFINED,
    writableImages: [],
    mayPostcopy: false,
    permissions: {},
    filesCreatedAfterArrival: [],
    ...options,
  });
}

const modeOf = (path: string): number => fs.statSync(path).mode & 0o777;

test('a started QEMU has no secret on its command line, and none stays in a file', async (t) => {
  const directory = scratch(t);
  const { process } = await start(directory, [
    ...['-object', 'secret,id=a,data=hunter2'],
    ...['-object', '{"qom-type":"secret","id":"b","data":"hunter2"}'],
    ...['-fw_cfg', 'opt/token,string=hunter2', '-smbios', 'type=11,value=hunter2,value=hunter2'],
  ]);
  assert.doesNotMatch(commandLine(process.pid).join(' '), /hunter2/);
  assert.doesNotMatch(fs.readdirSync(directory).join(), /secret/);
});

test('a drive with a key in its name is off the command line, and keeps its name and place', async (t) => {
  const directory = scratch(t);
  // These are files, so that no server is needed.
  fs.mkdirSync(join(directory, 'iscsi:'));
  const files = [
    'rbd:vms:key=hunter2',
    'plain',
    'iscsi://me%hunter2@san',
    'rbd:json:key=hunter2',
  ].map((name) => `${directory}/${name}`);
  for (const file of files) fs.writeFileSync(file, Buffer.alloc(512));
  const json = JSON.stringify({ driver: 'raw', file: { driver: 'file', filename: files[3] } });
  const { process, qmpPath } = await start(directory, [
    ...['-drive', `file=${files[0]},format=raw,if=virtio,readonly`],
    ...['-drive', `file=${files[1]},format=raw,if=virtio`, '-hdb', `${files[2]}`],
    ...['-drive', `id=named,if=none,file=json:${json.replaceAll(',', ',,')}`],
  ]);
  assert.doesNotMatch(commandLine(process.pid).join(' '), /hunter2/);
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  t.after(() => qmp.close());
  const drives = (await readDrives(qmp, '/')).filter(({ medium }) => medium !== null);
  assert.deepEqual(
    drives.map(({ name, medium }) => [name, medium?.file, medium?.isReadOnly]),
    ['virtio0', 'virtio1', 'ide0-hd1', 'named'].map((name, at) => [
      name,
      join(files[at] ?? ''),
      at === 0,
    ]),
  );
});

test('each secret is passed whole, in its place, in a file that only the agent can read', async (t) => {
  const directory = scratch(t);
  const args =
    '-m 1G -object secret,id=k,data=a,,b,format=raw -smbios type=11,value=c,value=d -spice unix,password=e';
  await withSecretsInFiles(args.split(' '), directory, async (publicArgs) => {
    assert.deepEqual(publicArgs, [
      ...['-m', '1G', '-object', 'qom-type=secret,id=k,file=@RUN@/dwcp-secret-0,format=raw'],
      ...['-smbios', 'type=11,path=@RUN@/dwcp-secret-1,path=@RUN@/dwcp-secret-2'],
      ...['-object', 'secret,id=dwcp-secret-3,file=@RUN@/dwcp-secret-3'],
      ...['-spice', 'unix,password-secret=dwcp-secret-3'],
    ]);
    const files = fs.readdirSync(directory).map((name) => join(directory, name));
    assert.deepEqual(
      files.map((file) => [fs.readFileSync(file, 'utf8'), modeOf(file)]),
      ['a,b', 'c', 'd', 'e'].map((secret) => [secret, 0o600]),
    );
  });
});

test("a destination QEMU has its source's umask, and passes it on", async (t) => {
  const directory = scratch(t);
  const confinement = { ...UNCONFINED, umask: 0o077 };
  const { process } = await start(directory, ['-serial', 'file:console'], { confinement });
  assert.equal(modeOf(join(directory, 'console')), 0o600);
  assert.equal((await confinementOf(process.pid)).umask, 0o077);
});

test('logs and recordings that were private at the source are private, be they new or left from an earlier stay', async (t) => {
  const directory = scratch(t);
  const pathOf = (name: string): string => join(directory, name);
  fs.writeFileSync(pathOf('old'), 'earlier', { mode: 0o644 });
  const permissions = Object.fromEntries(
    ['old', 'new', 'capture'].map((name) => [pathOf(name), { uid: 0, gid: 0, mode: 0o600 }]),
  );
  const args =
    '-serial file:old -serial file:new -netdev hubport,id=h,hubid=0 -object filter-dump,id=d,netdev=h,file=capture.1';
  await start(directory, args.split(' '), { permissions });
  assert.deepEqual(['old', 'new', 'capture.1'].map(pathOf).map(modeOf), [0o600, 0o600, 0o600]);
});

/** What a source with these arguments tells its destination. */
async function describe(t: TestContext, args: readonly string[]) {
  const { process, qmpPath } = await start(scratch(t), args);
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  const record = {
    qmpPath,
    memoryBytes: 2 ** 24,
    machine: {},
    args: [...BARE, ...args],
    sharedDisks: [],
    monitors: [],
    restoresSettings: true,
    networks: Promise.resolve([]),
  };
  const warnings = new WarningCollector();
  const launch = await describeLaunch(qmp, process.pid, record, warnings).finally(() =>
    qmp.close(),
  );
  return { args: launch.args.join(' '), warnings: JSON.stringify(warnings.warningsForLaunch) };
}

test('a console arrives locked if another monitor could have withdrawn its password, and only then', async (t) => {
  const args = ['-object', 'secret,id=s,data=word', '-vnc', 'unix:vnc,password-secret=s'];
  const alone = await describe(t, args);
  assert.match(alone.args, /-vnc unix:vnc,password-secret=s( |$)/);
  assert.doesNotMatch(alone.warnings, /monitor/);
  const shared = await describe(t, [...args, '-monitor', 'null']);
  assert.match(shared.args, /-vnc unix:vnc,password=on( |$)/);
  assert.match(shared.warnings, /monitor besides dwcp's.*set_link.*console is locked/);
});
