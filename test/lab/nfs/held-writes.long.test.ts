/** The guard alone on Linux's own NFS, whose lease is so short that each outage outlasts it. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { isAlive } from '../../../src/hypervisors/process/control.ts';
import { HOUR_MS, setUp, WOULD_RESET } from '../../guard/fixture.ts';
import { moveToNewCgroup, startQemu } from '../../guard/vms.ts';
import type { Host } from '../../util/hosts/host.ts';
import { type SeparateHosts, startHosts } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { EXPORTED, mountNfs, serveNfs, setCable, unmountNfs } from './clients.ts';

const LEASE_SEC = 10;
const CLIENTS = '/proc/fs/nfsd/clients';
const DRIVES = [
  'cache=writeback',
  'cache=none',
  'cache=none,aio=native',
  'cache=none,aio=io_uring',
];
let hosts: SeparateHosts;
let host: Host;

const mountPoint = (): string => join(hosts.local, 'nfs');
const write = (byte: number): string => `aio_write -q -P ${byte} 0 4k`;
/** The first byte of each disk, on the server. */
const landed = () => DRIVES.map((_, at) => readFileSync(join(EXPORTED, `${at}`))[0]);
const all = (byte: number): number[] => DRIVES.map(() => byte);

before(async () => {
  serveNfs(LEASE_SEC);
  hosts = await startHosts({ nodes: ['a'] });
  host = hosts.host('a');
  await mountNfs(host, mountPoint());
});

after(async () => {
  await unmountNfs(host, mountPoint());
  await hosts.stop();
});

test('the writes of a VM that the guard must kill are held back too, and end after a renewal', async (t) => {
  const { guard, watch, due } = await setUp(t, { prefix: host.prefix, timeoutMs: 10_000 });
  const disk = join(EXPORTED, 'killed');
  writeFileSync(disk, Buffer.alloc(2 ** 16));
  const drive = `id=disk,if=virtio,format=raw,cache=writeback,file=${mountPoint()}/killed`;
  const { vm, io } = await startQemu(t, `-drive ${drive}`, host);
  const cgroup = moveToNewCgroup(t, [vm]);
  await watch(due(vm, HOUR_MS));
  await io('write -q -P 1 0 4k');
  setCable(host, 'down');
  await watch(due(vm, 0));
  await guard.logs(/freezing/);
  writeFileSync(join(cgroup, 'cgroup.freeze'), '0');
  await guard.logs(/somebody else has thawed it.*holding back/s);
  setCable(host, 'up');
  await delay(LEASE_SEC * 1000);
  assert.equal(readFileSync(disk)[0], 0);

  const hasEnded = async () => (await watch(due(vm, HOUR_MS))).endingVms.length === 0;
  await until(hasEnded, 'its writes end', { seen: () => guard.log });
  // The guest never flushed the write. It lands, or fails if the dead process has lost its lock.
  const lastContents = readFileSync(disk);
  await delay(2 * LEASE_SEC * 1000);
  assert.deepEqual(readFileSync(disk), lastContents);
  assert.ok(!isAlive(vm));
  assert.doesNotMatch(guard.log, WOULD_RESET);
});

test('writes to NFS are flushed while it answers, and otherwise held back until a renewal', async (t) => {
  const { guard, watch, due } = await setUp(t, { prefix: host.prefix, timeoutMs: 10_000 });
  const qemus = [];
  for (const [at, options] of DRIVES.entries()) {
    writeFileSync(join(EXPORTED, `${at}`), Buffer.alloc(2 ** 16));
    const drive = `id=disk,if=virtio,format=raw,${options},file=${mountPoint()}/${at}`;
    qemus.push(await startQemu(t, `-drive ${drive}`, host));
  }
  const vms = qemus.map(({ vm }) => vm);
  const dueIn = (inMs: number) => watch(...vms.map((vm) => due(vm, inMs)));
  const logsForEach = (pattern: RegExp) =>
    until(() => guard.log.match(pattern)?.length === vms.length, `${pattern}`, {
      seen: () => guard.log,
    });

  for (const { io } of qemus) await io(write(1));
  await dueIn(0);
  await logsForEach(/is frozen, and its writes are flushed/g);
  assert.deepEqual(landed(), all(1));
  await dueIn(HOUR_MS);

  setCable(host, 'down');
  for (const { io } of qemus) await io(write(2));
  await dueIn(1_000);
  await logsForEach(/holding back/g);
  await guard.stop('SIGKILL');
  await guard.start();
  setCable(host, 'up');
  await delay(4 * LEASE_SEC * 1000);
  assert.deepEqual(landed(), all(1));
  assert.ok(vms.every(isAlive));
  assert.match(guard.log, /armed/);
  assert.doesNotMatch(guard.log, WOULD_RESET);

  // The server keeps the locks of an expired client for as long as nobody else asks for them.
  await dueIn(HOUR_MS);
  for (const { io } of qemus) await io('aio_flush');
  for (const { io } of qemus) await io('flush');
  assert.deepEqual(landed(), all(2));

  // A server that has dropped the locks takes no further write of these processes.
  setCable(host, 'down');
  for (const { io } of qemus) await io(write(3));
  await dueIn(1_000);
  await logsForEach(/holding back/g);
  for (const client of readdirSync(CLIENTS))
    writeFileSync(join(CLIENTS, client, 'ctl'), 'expire\n');
  setCable(host, 'up');
  await dueIn(HOUR_MS);
  for (const command of ['aio_flush', 'flush', write(4), 'aio_flush', 'flush'])
    for (const { io } of qemus) await io(command);
  assert.deepEqual(landed(), all(2));
});
