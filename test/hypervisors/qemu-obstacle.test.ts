/** Tests the choice of data path on real, paused QEMUs. */
import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, renameSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeze } from '../../src/hypervisors/process/control.ts';
import { findDirectPathObstacle } from '../../src/hypervisors/vmm/direct/obstacle.ts';
import { findRam } from '../../src/hypervisors/vmm/direct/ram-files.ts';
import { launchQemu, openQmp } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';
import { kill } from './kill.ts';

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;

function scratch(t: TestContext): string {
  const directory = mkdtempSync('/dev/shm/dwcp-path-');
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** Starts a VM with one NUMA node per path, each backed by that path. */
async function start(t: TestContext, paths: readonly string[], share: string = 'on') {
  return startWith(
    t,
    paths.map((path) => `memory-backend-file,share=${share},mem-path=${path}`),
  );
}

async function startWith(t: TestContext, backends: readonly string[]) {
  const nodes = backends.flatMap((backend, at) => [
    ...['-object', `${backend},id=n${at},size=16M`],
    ...['-numa', `node,memdev=n${at}`],
  ]);
  const machine = ['-M', 'q35', '-accel', 'tcg,tb-size=8', '-m', `${16 * backends.length}M`];
  const args = [...machine, '-nodefaults', '-display', 'none', '-S', ...nodes];
  const { process, qmpPath } = await launchQemu(qemu, args, scratch(t));
  t.after(() => kill(process));
  const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
  t.after(() => qmp.close());
  return { process, pid: process.pid, qmp, ram: await findRam(qmp, process.pid) };
}

function underKvm(enabled: boolean): Pick<Qmp, 'ask'> {
  return { ask: async <T>() => ({ enabled }) as T };
}

test('private RAM rules out the direct path, and the reason gives the QEMU option that shares the RAM', async (t) => {
  const { pid, qmp, ram } = await start(t, [join(scratch(t), 'ram')], 'off');
  const reason = await findDirectPathObstacle(qmp, pid, ram, false);
  assert.match(reason ?? '', /"n0" is not in a shared file.*memory-backend-file.*share=on/);
});

const MEMFD = 'memory-backend-memfd,share=on';

test('since QEMU 8.1, memfd RAM rules out the direct path, because QEMU migrates it despite x-ignore-shared', async (t) => {
  const { pid, qmp, ram } = await startWith(t, [MEMFD]);
  assert.match(
    (await findDirectPathObstacle(qmp, pid, ram, false)) ?? '',
    /"n0" is a memfd.* since 8\.1/,
  );
  const capabilities = [{ capability: 'x-ignore-shared', state: true }];
  await qmp.ask('migrate-set-capabilities', { capabilities });
  await qmp.ask('migrate', { uri: `file:${join(scratch(t), 'stream')}` });
  const progress = () => qmp.ask<{ status: string; ram: { total: number } }>('query-migrate');
  await until(async () => (await progress()).status === 'completed', 'the stream is written');
  assert.ok((await progress()).ram.total >= 2 ** 24);
});

test('before QEMU 8.1 a memfd allows the direct path, unless the VM has two that cannot be distinguished', async (t) => {
  const onOldQemu = async (backends: readonly string[]): Promise<string | null> => {
    const { pid, qmp } = await startWith(t, backends);
    const ask = async <T>(command: string, args = {}): Promise<T> => {
      if (command === 'query-version') return { qemu: { major: 7, minor: 2 } } as T;
      return command === 'human-monitor-command' ? ('' as T) : qmp.ask<T>(command, args);
    };
    return findDirectPathObstacle(qmp, pid, await findRam({ ask }, pid), false);
  };
  assert.equal(await onOldQemu([`${MEMFD},seal=on,reserve=off`]), null);
  assert.match((await onOldQemu([MEMFD, MEMFD])) ?? '', /cannot tell which .* "n\d"/);
});

test("finding a VM's RAM files falls back to qom-get only if QEMU's other replies lack share flags and addresses", async (t) => {
  const { pid, qmp, ram } = await start(t, [join(scratch(t), 'a'), join(scratch(t), 'b')]);
  assert.ok('files' in ram && ram.files.length === 2);
  for (const isOld of [false, true]) {
    const asked = new Set<string>();
    const ask = async <T>(command: string, args = {}): Promise<T> => {
      asked.add(command);
      const text = JSON.stringify(await qmp.ask(command, args));
      return JSON.parse(isOld ? text.replace(/"share"|0x/g, (found) => found.toUpperCase()) : text);
    };
    assert.deepEqual(await findRam({ ask }, pid), ram);
    assert.equal(asked.has('qom-get'), isOld);
  }
});

test('under KVM the direct path is used only if migrations.directUnderKvm is on', async (t) => {
  const { pid, ram } = await start(t, [join(scratch(t), 'ram')]);
  const reason = await findDirectPathObstacle(underKvm(true), pid, ram, false);
  assert.match(reason ?? '', /migrations\.directUnderKvm is set to false/);
  assert.equal(await findDirectPathObstacle(underKvm(true), pid, ram, true), null);
});

test('another process that maps a RAM file rules out the direct path until it exits, and the reason gives its pid', async (t) => {
  const paths = [join(scratch(t), 'first'), join(scratch(t), 'second')];
  const { pid, qmp, ram } = await start(t, paths);
  const other = await start(t, paths.slice(1));
  const reason = `process ${other.pid} writes to its RAM, bypassing QEMU`;
  assert.equal(await findDirectPathObstacle(qmp, pid, ram, false), reason);
  await kill(other.process);
  assert.equal(await findDirectPathObstacle(qmp, pid, ram, false), null);
});

test('a VFIO, vhost-vdpa or vhost-scsi device rules out the direct path, and the reason names it', async (t) => {
  // The devices are plain files in a private /dev that only the process holding them sees.
  const own = ['--map-root-user', '--mount', 'sh', '-c'];
  const mount = 'mount -t tmpfs tmpfs /dev && mkdir /dev/vfio';
  if (spawnSync('unshare', [...own, mount]).status !== 0) return t.skip('no mount namespace');
  for (const [path, name] of [
    ['/dev/vfio/7', /VFIO/],
    ['/dev/vhost-vdpa-0', /vhost-vdpa/],
    ['/dev/vhost-scsi', /vhost-scsi/],
  ] as const) {
    const holder = spawn('unshare', [...own, `${mount} && exec 3>${path} && echo && read _`]);
    t.after(() => holder.kill('SIGKILL'));
    await once(holder.stdout, 'readable');
    const found = await findDirectPathObstacle(
      underKvm(false),
      holder.pid ?? 0,
      { files: [] },
      false,
    );
    assert.match(found ?? '', name);
  }
});

test("a QEMU whose writes cannot be tracked cannot use the direct path, and the reason quotes the tracker's error", async (t) => {
  const { process, pid, ram } = await start(t, [join(scratch(t), 'ram')]);
  await toPromise<void>((done) => freeze(process, done));
  const reason = await findDirectPathObstacle(underKvm(false), pid, ram, false);
  assert.match(reason ?? '', /cannot track the writes of this QEMU: .*the process is frozen/);
});

test('two unnamed RAM files of the same size are distinguished, and allow the direct path', async (t) => {
  const directory = scratch(t);
  const { pid, qmp, ram } = await start(t, [directory, directory]);
  assert.equal(await findDirectPathObstacle(qmp, pid, ram, false), null);
  assert.ok('files' in ram);
  assert.equal(new Set(ram.files.map(({ inode }) => inode)).size, 2);
});

test('RAM files whose paths were swapped are still matched to the right NUMA nodes', async (t) => {
  const directory = scratch(t);
  const [first, second, aside] = [
    join(directory, '0'),
    join(directory, '1'),
    join(directory, 'aside'),
  ];
  const { pid, qmp } = await start(t, [first, second]);
  const inodes = [first, second].map((path) => statSync(path).ino);
  renameSync(first, aside);
  renameSync(second, first);
  renameSync(aside, second);
  const ram = await findRam(qmp, pid);
  assert.deepEqual('files' in ram ? ram.files.map(({ inode }) => inode) : ram, inodes);
});
