/** However a migration ends, QEMU has its operator's settings again, and snapshots work. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { MIB, makeQcow2 } from '../../disks/images.ts';
import { bundled } from '../../util/bundled.ts';
import { hasEnded, ready } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { anyError, until } from '../../util/until.ts';
import { armFailPoint, isArmed } from '../faults/fail-point.ts';
import { OPERATORS_MONITOR, statusOf, tell } from '../operator.ts';
import { directory, GUEST, NOISY, qemu, qemuDirectories, states } from './hosts.ts';

type Host = 'a' | 'b';

/** The dump shows what the VM sends. */
const NIC = [
  ...['-netdev', 'user,id=n,restrict=on', '-device', 'virtio-net-pci,netdev=n,romfile='],
  ...['-object', 'filter-dump,id=dump,netdev=n,file=@RUN@/frames'],
];
const RARP = Buffer.from('ffffffffffff5254001234568035', 'hex');
/** Each of these operator settings would break a migration if it stayed enabled. */
const OPERATORS = {
  capabilities: ['multifd', 'zero-copy-send', 'auto-converge'].map((capability) => ({
    capability,
    state: true,
  })),
  parameters: { 'max-bandwidth': 1_000, 'downtime-limit': 77, 'avail-switchover-bandwidth': 1 },
};

let cluster: DemoCluster;
const client = (host: Host): AdminClient => cluster.clients.get(host) ?? assert.fail(host);
const dirOf = (host: Host): string => cluster.dataDirs[host === 'a' ? 0 : 1] ?? '';
const failPoint = (directory: string, host: string): string => join(directory, `fail-${host}`);
const runMonitorCommand = (host: Host, line: string): Promise<string> =>
  tell(dirOf(host), 'human-monitor-command', { 'command-line': line });

const migrate = (from: Host, options: MigrateOptions): Promise<MigrationReceipt> =>
  client(from).migrate(vm, options, () => {});

before(async () => {
  cluster = await startSeparateCluster({
    settings: { qemu, link: { chunkBytes: 2 ** 16 }, group: { electionMs: 1000 } },
    program: await bundled(new URL('../faults/faulty-agent.js', import.meta.url)),
    environment: (directory, host) => ({ DWCP_FAIL_POINT: failPoint(directory, host) }),
  });
});
after(() => cluster.stop());

let count = 0;
let vm = '';
afterEach(async () => {
  const stops = () =>
    client('a')
      .stopVm(vm, true)
      .then(() => true);
  await until(stops, 'the VM is stopped', { retriesOn: anyError });
});

async function start(args: readonly string[]): Promise<void> {
  count += 1;
  vm = `vm${count}`;
  await ready(cluster);
  await client('a').startGuest('qemu', vm, { args: [...args, ...OPERATORS_MONITOR, ...NIC] });
}

/** Resolves with the settings that the VM must keep. */
async function startTuned(args: readonly string[] = GUEST): Promise<unknown> {
  await start(args);
  await tell(dirOf('a'), 'migrate-set-capabilities', { capabilities: OPERATORS.capabilities });
  await tell(dirOf('a'), 'migrate-set-parameters', OPERATORS.parameters);
  return settingsOn('a');
}

async function settingsOn(host: Host): Promise<unknown> {
  const capabilities = await tell(dirOf(host), 'query-migrate-capabilities');
  return { capabilities, parameters: await tell(dirOf(host), 'query-migrate-parameters') };
}

async function comesBack(host: Host, settings: unknown): Promise<void> {
  const isBack = async () => isDeepStrictEqual(await settingsOn(host), settings);
  await until(isBack, `the settings are back on ${host}`);
}

function fileOf(host: Host, name: string): string {
  const paths = qemuDirectories(cluster, host === 'a' ? 0 : 1).map((each) =>
    join(dirOf(host), 'qemu-guests', each, name),
  );
  return paths.find((path) => existsSync(path)) ?? assert.fail(`no ${name} on ${host}`);
}

/** Migrates from a to b, and restarts the agent of `host`, which dies at `step`. */
async function migrateThroughDeath(
  host: Host,
  step: string,
  more: object = {},
  whileDown?: () => Promise<void>,
): Promise<void> {
  const path = failPoint(cluster.directory, host);
  armFailPoint(path, { step, action: 'kill', skip: 0, delayMs: 0 });
  const ended = migrate('a', { to: 'b', maxDowntimeMs: 5_000, ...more }).catch(() => {});
  await until(() => !isArmed(path), `${host} reaches "${step}"`);
  await cluster.waitForExit(host);
  await whileDown?.();
  await cluster.restart(host);
  await ended;
  // Two hosts can settle the outcome, but the next migration needs the link between a and b.
  await ready(cluster);
}

/** Resolves when the VM runs on `host` and is no longer part of a migration. */
async function settlesOn(host: Host): Promise<void> {
  const hasSettled = async (): Promise<boolean> => {
    const { owners, guests } = await client(host).status();
    const migrations = await client(host).migrations();
    const { owner, movingTo } = owners.find((each) => each.vm === vm) ?? {};
    const isOver = migrations.every(hasEnded);
    return owner === host && movingTo === null && isOver && guests[0]?.state === 'running';
  };
  await until(hasSettled, `the VM runs on ${host}`, { retriesOn: anyError });
}

/** Takes a snapshot, lets the guest's memory change, and checks that `loadvm` restores it. */
async function snapshotsWork(host: Host): Promise<void> {
  const memory = async (): Promise<Buffer> => {
    const filename = join(directory, 'memory');
    await tell(dirOf(host), 'pmemsave', { val: 0, size: 4 * MIB, filename });
    return readFileSync(filename);
  };
  await tell(dirOf(host), 'stop');
  const saved = await memory();
  assert.equal(await runMonitorCommand(host, 'savevm s'), '');
  await tell(dirOf(host), 'cont');
  await until(async () => !saved.equals(await memory()), 'the guest writes');
  await tell(dirOf(host), 'stop');
  assert.equal(await runMonitorCommand(host, 'loadvm s'), '');
  assert.ok(saved.equals(await memory()), 'the memory is that of the snapshot');
  assert.equal(await runMonitorCommand(host, 'delvm s'), '');
  await tell(dirOf(host), 'cont');
}

/** Allowing post-copy selects QEMU's stream. */
const BY_STREAM = { allowPostcopy: true } as const;

async function withDisk(name: string): Promise<readonly string[]> {
  const file = await makeQcow2(join(directory, name), 4 * MIB);
  return ['-drive', `id=vda,if=virtio,format=qcow2,file=${file}`];
}

test("the operator's QEMU migration settings are restored at the destination, on both data paths, running or paused", async () => {
  const settings = await startTuned();
  assert.equal((await migrate('a', { to: 'b' })).memory, 'direct');
  await comesBack('b', settings);
  await tell(dirOf('b'), 'stop');
  assert.equal((await migrate('b', { to: 'a', ...BY_STREAM })).memory, 'stream');
  assert.deepEqual([await settingsOn('a'), await statusOf(dirOf('a'))], [settings, 'paused']);
});

test("a cancelled migration restores QEMU's migration settings, and announces the VM by RARP", async () => {
  const settings = await startTuned(NOISY);
  for (const more of [{}, BY_STREAM]) {
    const before = readFileSync(fileOf('a', 'frames')).length;
    let id = '';
    const options = { to: 'b', maxBandwidth: 20_000, ...more };
    const migration = client('a').migrate(vm, options, ({ wireBytes, migrationId }) => {
      if (wireBytes > 0) id = migrationId;
    });
    const refused = assert.rejects(migration, { code: 'ERR_DWCP_CANCELLED' });
    await until(() => id !== '', 'pages are sent');
    // A `savevm` during the rounds must store the RAM too.
    assert.match(await runMonitorCommand('a', 'info migrate_capabilities'), /x-ignore-shared: off/);
    await client('a').cancel(id);
    await refused;
    assert.deepEqual(await settingsOn('a'), settings);
    const isAnnounced = () => readFileSync(fileOf('a', 'frames')).includes(RARP, before);
    await until(isAnnounced, 'the VM announces itself');
  }
});

test("a restarted agent restores QEMU's migration settings, at the source and at the destination", async () => {
  const settings = await startTuned();
  await migrateThroughDeath('a', 'after put fence');
  await settlesOn('a');
  await comesBack('a', settings);
  await migrateThroughDeath('b', 'before resume');
  await settlesOn('b');
  await comesBack('b', settings);
});

test('QEMU migration capabilities that an earlier release left on are turned off after an upgrade', async () => {
  await start(GUEST);
  const settings = await settingsOn('a');
  await cluster.crash('a');
  const path = fileOf('a', 'guest.json');
  const { restoresSettings: _, ...record } = JSON.parse(readFileSync(path, 'utf8'));
  writeFileSync(path, JSON.stringify(record));
  const names = ['return-path', 'events', 'late-block-activate', 'x-ignore-shared'];
  const capabilities = names.map((capability) => ({ capability, state: true }));
  await tell(dirOf('a'), 'migrate-set-capabilities', { capabilities });
  await cluster.restart('a');
  await comesBack('a', settings);
});

test('VM snapshots work after a migration on the direct path and after one by post-copy', async () => {
  // This guest writes faster than the link below carries.
  const bios = join(directory, 'scribbler.bin');
  execFileSync('node', ['scripts/guests/counter.mjs', bios, 'scribbler']);
  await start([...GUEST, '-bios', bios, ...(await withDisk('shared.qcow2'))]);
  const settings = await settingsOn('a');
  const diskChoices = { vda: 'shared' };
  assert.equal((await migrate('a', { to: 'b', diskChoices })).memory, 'direct');
  await comesBack('b', settings);
  await snapshotsWork('b');
  const hurried = {
    maxDowntimeMs: 1,
    maxBandwidth: 2_000_000,
    throttlePercentMax: 0,
    allowPostcopy: true,
  };
  assert.equal((await migrate('b', { to: 'a', diskChoices, ...hurried })).postcopy, true);
  await comesBack('a', settings);
  await snapshotsWork('a');
});

test('a snapshot has the RAM as soon as the VM runs at the destination, even if the agent there dies', async () => {
  await start([...GUEST, ...(await withDisk('early.qcow2'))]);
  const options = { diskChoices: { vda: 'shared' } };
  await migrateThroughDeath('b', 'after resume', options, async () => {
    assert.match(await runMonitorCommand('b', 'info migrate_capabilities'), /x-ignore-shared: off/);
    await snapshotsWork('b');
  });
  await settlesOn('b');
});

test('VM snapshots work after a migration with a local disk, and migrating back copies the blocks that loadvm changed', async () => {
  await start([...GUEST, ...(await withDisk('local.qcow2'))]);
  const options = { disks: 'copy', maxDowntimeMs: 5_000 } as const;
  await migrateThroughDeath('a', 'after put fence', options);
  await settlesOn('a');
  const nodes = async () => JSON.stringify(await tell(dirOf('a'), 'query-named-block-nodes'));
  await until(async () => !(await nodes()).includes('dwcp-pass'), 'the bitmaps are gone');
  await snapshotsWork('a');
  // Host b refuses the image as busy until it has discarded the aborted migration's QEMU.
  const isOver = async () =>
    (await client('b').migrations()).every((each) => each.guest !== vm || hasEnded(each));
  await until(isOver, 'the aborted migration has ended on b');
  await migrate('a', { to: 'b', ...options });
  await snapshotsWork('b');
  await runMonitorCommand('b', 'qemu-io vda "write -P 1 1M 64k"');
  assert.equal(await runMonitorCommand('b', 'savevm s'), '');
  await runMonitorCommand('b', 'qemu-io vda "write -P 2 1M 128k"');
  assert.equal(await runMonitorCommand('b', 'loadvm s'), '');
  await runMonitorCommand('b', 'delvm s');
  const { disks } = await migrate('b', { to: 'a', ...options, verify: 'off' });
  const copy = join(directory, 'copy.raw');
  await tell(dirOf('a'), 'drive-backup', {
    device: 'vda',
    sync: 'full',
    format: 'raw',
    target: copy,
  });
  await until(
    async () => (await tell<unknown[]>(dirOf('a'), 'query-block-jobs')).length === 0,
    'the copy',
  );
  const wanted = Buffer.alloc(4 * MIB).fill(1, MIB, MIB + 65_536);
  assert.ok(readFileSync(copy).equals(wanted), JSON.stringify(disks));
  assert.deepEqual(await states(client('a')), ['running']);
});
