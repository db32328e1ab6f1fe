/**
 * RDMA devices appear, fail and disappear while a link uses them. Runs in the lab's guest, where
 * soft-RoCE can create any number of devices.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { rdmaPorts } from '../../src/native.ts';
import { NO_RDMA } from '../rdma/device.ts';
import { step, stepUntil } from '../rdma/steps.ts';
import { upgraded, ZeroCopyTransfer } from '../rdma/zero-copy-transfer.ts';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  pairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';

const run = promisify(execFile);
const shell = (script: string) => run('sh', ['-ec', script]);
const timeout = 120_000;
/**
 * A bandwidth limit that keeps a transfer running while a command starts, which takes seconds in
 * the emulated guest.
 */
const HELD_BYTES_PER_SEC = MIB / 8;
/** Listen on all addresses, so that each stream uses the device whose address it dialled. */
const UNDIALLED = { streams: 0, host: '0.0.0.0', rdma: 'prefer', chunkBytes: 65_536 } as const;

interface Device {
  readonly name: string;
  readonly network: string;
  readonly address: string;
}

async function ready(name: string, address: string): Promise<void> {
  const isReady = ({ device, state, addresses }: ReturnType<typeof rdmaPorts>['ports'][number]) =>
    device === name && state === 'active' && addresses.includes(address);
  await until(() => rdmaPorts().ports.some(isReady));
}

async function add({ name, network, address }: Device): Promise<void> {
  const peer = `${network}-peer`;
  await run('ip', ['link', 'add', network, 'mtu', '4500', 'type', 'veth', 'peer', 'name', peer]);
  await run('ip', ['addr', 'add', `${address}/24`, 'dev', network]);
  for (const end of [network, peer]) await run('ip', ['link', 'set', end, 'up']);
  await run('rdma', ['link', 'add', name, 'type', 'rxe', 'netdev', network]);
  await ready(name, address);
}

/**
 * Creates two devices on this machine, with addresses NET.1 and NET.2, and a virtual cable that
 * carries their traffic. Each test needs its own, because soft-RoCE cannot create queue pairs on a
 * port that was once down.
 */
async function lay(cable: string, net: string): Promise<void> {
  const near = `${cable}1`;
  const far = `${cable}2`;
  await shell(`
ip link add ${near} mtu 4500 type veth peer name ${far} mtu 4500
ip addr add ${net}.1/32 dev ${near}
ip addr add ${net}.2/32 dev ${far}
echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter
for end in ${near} ${far}; do
  echo 1 > /proc/sys/net/ipv4/conf/$end/accept_local
  echo 1 > /proc/sys/net/ipv4/conf/$end/arp_ignore
  echo 0 > /proc/sys/net/ipv4/conf/$end/rp_filter
  ip link set $end up
  ip rule add pref 5 iif $end lookup local
  rdma link add $end type rxe netdev $end
done
ip route add ${net}.2 dev ${near} table 101
ip route add ${net}.1 dev ${far} table 102
ip rule add pref 10 from ${net}.1 to ${net}.2 lookup 101
ip rule add pref 10 from ${net}.2 to ${net}.1 lookup 102
ip rule add pref 100 lookup local || true # as for the last cable
ip rule del pref 0 || true
`);
  await ready(near, `${net}.1`);
  await ready(far, `${net}.2`);
}

const cut = (cable: string) => shell(`ip link set ${cable}1 down`);

test("when an RDMA device's port goes down, its data in flight is resent over the remaining streams", {
  timeout,
  skip: NO_RDMA,
}, async () => {
  await lay('busy', '10.6.0');
  const pair = await pairUp(UNDIALLED);
  const { dialling, source, port } = pair;
  try {
    await dialJoined(dialling, source, port, '10.6.0.2', '10.6.0.1');
    await until(() => source.counters().rdma.streams === 1);
    step(source);
    const transfer = transferPages(pair, 8 * MIB);
    await stepUntil(source, () => source.counters().rdma.writtenBytes >= MIB);
    await cut('busy');
    // The queue pair is still the only stream, so the next chunk is certain to be lost.
    const { chunksSent } = source.counters();
    await stepUntil(source, () => {
      const now = source.counters();
      return now.chunksSent > chunksSent || now.streams === 0;
    });
    // No device has this address.
    await dialJoined(dialling, source, port, '127.0.0.1');
    source.setMaxBandwidth(0);
    assertEqualMemory(await transfer);
    const { streams, rdma, chunksReinjected } = source.counters();
    assert.deepEqual([streams, rdma.streams], [1, 0]);
    assert.ok(chunksReinjected > 0, 'nothing was under way');
  } finally {
    pair.close();
  }
});

test('both ends detect the loss of an idle network path, on queue pairs and on sockets', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  await lay('idle', '10.5.0');
  const pairs = await Promise.all([
    pairUp({ streams: 0, host: '0.0.0.0', rdma: 'prefer' }),
    pairUp({ streams: 0, host: '0.0.0.0' }),
  ]);
  try {
    for (const { dialling, source, port } of pairs) {
      await dialJoined(dialling, source, port, '10.5.0.2', '10.5.0.1');
    }
    const ends = pairs.flatMap(({ source, target }) => [source, target]);
    const streamsUp = () => ends.map((end) => end.counters().streams);
    await until(() => pairs[0].source.counters().rdma.streams === 1);
    await until(() => streamsUp().every((streams) => streams === 1));
    await cut('idle');
    await until(() => streamsUp().every((streams) => streams === 0));
  } finally {
    for (const pair of pairs) pair.close();
  }
});

test('a zero-copy transfer continues over TCP when its RDMA device is removed', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const device = { name: 'rxe3', network: 'direct', address: '10.10.0.1' };
  await add(device);
  const pair = await pairUp({ ...UNDIALLED, rdmaZeroCopy: true });
  const dial = () => dialJoined(pair.dialling, pair.source, pair.port, device.address);
  try {
    for (let index = 0; index < 2; index += 1) await dial();
    await upgraded(pair, 2);
    const transfer = ZeroCopyTransfer.open(pair, 16 * MIB);
    await until(() => pair.source.counters().rdma.directStreams === 2);
    step(pair.source);
    const sent = transfer.send();
    await stepUntil(pair.source, () => pair.source.counters().rdma.directChunks > 8);
    pair.source.setMaxBandwidth(HELD_BYTES_PER_SEC);
    spawn('rdma', ['link', 'delete', device.name], { stdio: 'ignore' }).unref();
    await until(() => pair.source.counters().streams === 0);
    assert.ok(transfer.sender.counters().pendingPages > 0, 'it was over before its device went');
    await dial();
    pair.source.setMaxBandwidth(0);
    await sent;
    transfer.assertEqual();
    assert.equal(pair.source.counters().rdma.streams, 0);
    transfer.close();
  } finally {
    pair.close();
  }
});

test('a transfer whose RDMA device is removed falls back to TCP, reports why, and returns to RDMA on a new device', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const first = { name: 'rxe1', network: 'removed', address: '10.8.0.1' };
  const second = { name: 'rxe2', network: 'added', address: '10.9.0.1' };
  await add(first);
  const pair = await pairUp(UNDIALLED);
  const dial = ({ address }: Device) => dialJoined(pair.dialling, pair.source, pair.port, address);
  try {
    for (let index = 0; index < 2; index += 1) await dial(first);
    await until(() => pair.source.counters().rdma.streams === 2);
    // Add the second device now, because none can be added while another is being removed.
    await add(second);
    step(pair.source);
    const transfer = transferPages(pair, 8 * MIB);
    await stepUntil(pair.source, () => pair.source.counters().chunksSent > 8);
    pair.source.setMaxBandwidth(HELD_BYTES_PER_SEC);
    // The deletion finishes only when the device is no longer open, which is after this test.
    spawn('rdma', ['link', 'delete', first.name], { stdio: 'ignore' }).unref();
    await until(() => pair.source.counters().streams === 0);
    const overTcp = await dial(first);
    pair.source.setMaxBandwidth(0);
    assertEqualMemory(await transfer);
    const { streams, rdma } = pair.source.counters();
    assert.deepEqual([streams, rdma.streams], [1, 0]);
    console.log(`removed: ${rdma.fallback}`);
    assert.match(rdma.fallback, /no RDMA device/);
    for (const { message } of pair.lost) assert.match(message, /rdma_cm reported|closed/);

    // The staging buffers are still registered with the removed device.
    await dial(second);
    await until(() => pair.source.counters().rdma.streams === 1);
    // Close the TCP stream, which could otherwise take every chunk while the queue pair's thread
    // waits for a CPU.
    overTcp.close();
    assertEqualMemory(await transferPages(pair, 8 * MIB, () => {}, 43));
    assert.ok(pair.source.counters().rdma.writtenBytes > rdma.writtenBytes);
  } finally {
    pair.close();
  }
});
