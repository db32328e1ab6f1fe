/** A VM keeps its run state across a migration, whatever happens to it and whenever. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import type { MigrationProgress } from '../../../src/api.ts';
import { allPids, commandLine } from '../../../src/hypervisors/process/find.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { ready } from '../../util/cluster.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until, untilEqual } from '../../util/until.ts';
import { OPERATORS_MONITOR, statusOf, tell } from '../operator.ts';

const found = execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 });
const { binary, args, env } = JSON.parse(found) as QemuBinary;
const directory = mkdtempSync(join(tmpdir(), 'dwcp-states-'));
const firmware = join(directory, 'counter.bin');
execFileSync('node', ['scripts/guests/counter.mjs', firmware]);
/** Incompressible data, so that a slow migration takes a while. */
const noise = join(directory, 'noise.bin');
writeFileSync(noise, randomBytes(8 * 2 ** 20));
const disk = join(directory, 'disk.raw');
writeFileSync(disk, '');
truncateSync(disk, 2 ** 20);

const GUEST = [
  ...['-machine', 'q35,accel=tcg,memory-backend=mem0', '-m', '64M', '-nodefaults'],
  ...['-object', 'memory-backend-memfd,id=mem0,size=64M,share=on', '-display', 'none'],
  ...['-bios', firmware, '-serial', 'file:@RUN@/serial', ...OPERATORS_MONITOR],
  ...['-device', `loader,file=${noise},addr=0x1000000,force-raw=on`],
];
const DISK = ['-drive', `if=virtio,id=d0,format=raw,file=${disk}`];
/** The noise takes half a minute at this rate. */
const SLOW_BYTES_PER_SEC = 300_000;

let cluster: DemoCluster;
let a: AdminClient;
let b: AdminClient;
const dirOf = (host: 0 | 1): string => cluster.dataDirs[host] ?? '';

before(async () => {
  // Use small chunks. Progress is reported per chunk, and all of this guest's used memory would fit
  // in one large chunk.
  const settings = { qemu: { binary, args, env }, link: { chunkBytes: 2 ** 16 } };
  cluster = await startSeparateCluster({ settings });
  const [first, second] = [cluster.clients.get('a'), cluster.clients.get('b')];
  assert.ok(first !== undefined && second !== undefined);
  [a, b] = [first, second];
});

after(async () => {
  await cluster.stop();
  rmSync(directory, { recursive: true, force: true });
});

/**
 * Runs `happens` in the middle of a migration. The link's bandwidth limit keeps the migration
 * running until then.
 */
async function meanwhile(vm: string, happens: () => Promise<unknown>): Promise<unknown> {
  let happening: Promise<unknown> | null = null;
  const onProgress = ({ phase, wireBytes }: MigrationProgress): void => {
    if (phase === 'precopy' && wireBytes > 200_000) {
      happening ??= happens().finally(() => a.setMaxBandwidth('b', 0));
    }
  };
  await a.setMaxBandwidth('b', SLOW_BYTES_PER_SEC);
  const outcome = await a.migrate(vm, { to: 'b', maxDowntimeMs: 5_000 }, onProgress).then(
    () => null,
    (error: unknown) => error,
  );
  assert.ok(happening !== null, `the move ended before its midst: ${outcome}`);
  await happening;
  return outcome;
}

function destinations(): readonly number[] {
  const guests = `${dirOf(1)}/qemu-guests`;
  return allPids().filter((pid) => commandLine(pid).join().includes(guests));
}

async function end(client: AdminClient, host: 0 | 1): Promise<void> {
  await tell(dirOf(host), 'quit').catch(() => {});
  await until(async () => (await client.guests()).length === 0, 'the VM has ended');
  await until(async () => (await a.status()).owners.length === 0, 'nobody owns it');
}

test('a VM that is paused or was started with -S stays so through migrations, until the operator resumes it', async () => {
  for (const [vm, args] of [
    ['fresh', ['-S']],
    ['held', []],
  ] as const) {
    await a.startGuest('qemu', vm, { args: [...GUEST, ...DISK, ...args], sharedDisks: [disk] });
    if (vm === 'held') await tell(dirOf(0), 'stop');
    const before = await statusOf(dirOf(0));
    await a.migrate(vm, { to: 'b' }, () => {});
    assert.equal(await statusOf(dirOf(1)), before);
    assert.equal((await b.guests())[0]?.state, 'paused');
    await cluster.crash('b');
    await cluster.restart('b');
    await ready(cluster);
    // The agent may have died before it recorded the VM. It then finishes the arrival first.
    await until(async () => (await b.guests())[0]?.state === 'paused', 'b manages the VM again');
    assert.equal(await statusOf(dirOf(1)), before, 'an agent that comes back wakes nobody');
    await b.migrate(vm, { to: 'a' }, () => {});
    assert.equal(await statusOf(dirOf(0)), before);
    await tell(dirOf(0), 'cont');
    await a.migrate(vm, { to: 'b' }, () => {});
    assert.equal(await statusOf(dirOf(1)), 'running');
    await end(b, 1);
  }
});

test("a dry run reports a migration's size and duration, or why it would be refused, and leaves nothing behind", async () => {
  const rom = join(directory, 'rom.bin');
  writeFileSync(rom, randomBytes(4096));
  const loader = ['-device', `loader,file=${rom},addr=0x2000000,force-raw=on`];
  await a.startGuest('qemu', 'dry', { args: [...GUEST, ...loader] });
  const { owners } = await a.status();
  const check = await a.checkMove('dry', { to: 'b', maxBandwidth: 2 ** 16 });
  assert.deepEqual([check.memory, check.totalBytes, check.totalMs], ['direct', 2 ** 26, 1_024_000]);
  await assert.rejects(a.checkMove('wet', { to: 'b' }), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
  await assert.rejects(a.checkMove('dry', { to: 'z' }), { code: 'ERR_DWCP_PEER_UNREACHABLE' });
  rmSync(rom);
  await assert.rejects(a.checkMove('dry', { to: 'b' }), /QEMU did not start.*rom\.bin/s);
  assert.deepEqual((await a.status()).owners, owners);
  await untilEqual(destinations, [], 'no destination QEMU is left');
  assert.equal(await statusOf(dirOf(0)), 'running');
  await end(a, 0);
});

test('a VM that is paused, reset or shut down during its migration arrives in the resulting state', async () => {
  const happenings: readonly (readonly [string, string, string])[] = [
    ['paused', 'stop', 'paused'],
    ['reset', 'system_reset', 'running'],
  ];
  for (const [vm, command, status] of happenings) {
    await a.startGuest('qemu', vm, { args: GUEST });
    assert.equal(await meanwhile(vm, () => tell(dirOf(0), command)), null, vm);
    assert.equal(await statusOf(dirOf(1)), status, vm);
    await end(b, 1);
  }
  await a.startGuest('qemu', 'off', { args: [...GUEST, '-no-shutdown'] });
  const shutOff = async (): Promise<void> => {
    await tell(dirOf(0), 'set-action', { reboot: 'shutdown' });
    await tell(dirOf(0), 'system_reset');
  };
  assert.equal(await meanwhile('off', shutOff), null);
  assert.equal(await statusOf(dirOf(1)), 'shutdown');
  await end(b, 1);
});

test('a VM that exits during its migration fails the migration, and is removed from both hosts', async () => {
  await a.startGuest('qemu', 'ends', { args: GUEST });
  const error = await meanwhile('ends', async () => {
    await tell(dirOf(0), 'quit');
    await until(async () => (await a.guests()).length === 0, 'the VM has ended');
  });
  assert.equal((error as { readonly code?: string }).code, 'ERR_DWCP_GUEST_FAILED');
  await until(async () => (await a.status()).owners.length === 0, 'nobody owns it');
  assert.deepEqual(await a.guests(), []);
  await untilEqual(() => b.guests(), [], 'the destination forgets the VM');
});

test('a disk snapshot during a migration fails the migration, and the VM keeps running on its overlay', async () => {
  await a.startGuest('qemu', 'snap', {
    args: [...GUEST, ...DISK],
    sharedDisks: [disk, `${disk}.q`],
  });
  const snapshot = { device: 'd0', 'snapshot-file': `${disk}.q`, format: 'qcow2' };
  const error = await meanwhile('snap', () => tell(dirOf(0), 'blockdev-snapshot-sync', snapshot));
  assert.match(String(error), /drive d0 is .*disk\.raw\.q over .*disk\.raw/);
  assert.equal(await statusOf(dirOf(0)), 'running');
  // The destination removes the failed move's destination QEMU after the source has answered.
  await until(() => destinations().length === 0, 'the first destination QEMU has ended');
  await a.migrate('snap', { to: 'b' }, () => {});
  const [block] = await tell<readonly { readonly inserted: { readonly file: string } }[]>(
    dirOf(1),
    'query-block',
  );
  assert.equal(block?.inserted.file, `${disk}.q`);
  await end(b, 1);
});
