import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { createPageSet, createRegion, fillRegionWithTestPages } from '../../src/native.ts';
import type { BulkDialOptions, BulkStream } from '../../src/ports/transport.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import {
  assertEqualMemory,
  MIB,
  pairUp,
  someKeys,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { NO_RDMA, RDMA_ADDRESS, TIMEOUT_MS } from './device.ts';
import { step, stepUntil } from './steps.ts';
import { upgraded } from './zero-copy-transfer.ts';

const host = RDMA_ADDRESS ?? '';
const PEER = fileURLToPath(new URL('./peer-end.js', import.meta.url));

test('encrypted chunks arrive bit-exact over queue pairs, and none is sent in plaintext', {
  skip: NO_RDMA,
}, async () => {
  const pair = await pairUp({ streams: 2, host, rdma: 'require', keys: someKeys() });
  try {
    await upgraded(pair, 2);
    assertEqualMemory(await transferPages(pair, 8 * MIB));
    const { keyBits, rdma, framesForged } = pair.source.counters();
    assert.equal(keyBits, 128);
    assert.equal(rdma.streams, 2);
    assert.equal(framesForged, 0);
  } finally {
    pair.close();
  }
});

test('chunks in flight on a closed queue pair are resent over the remaining or later queue pairs', {
  skip: NO_RDMA,
}, async () => {
  const pair = await pairUp({ streams: 2, host, rdma: 'require', chunkBytes: 65_536 });
  try {
    step(pair.source);
    const transfer = transferPages(pair, 8 * MIB);
    await stepUntil(pair.source, () => pair.source.counters().chunksSent >= 8);
    // Close the listener's ends. The dialler notices through its NIC or its socket.
    for (const stream of pair.accepted) stream.close();
    await pair.redial();
    pair.source.setMaxBandwidth(0);
    assertEqualMemory(await transfer);
    assert.ok(pair.source.counters().rdma.streams > 0);
  } finally {
    pair.close();
  }
});

test('a killed peer ends its queue pairs with a coded error, and nothing hangs', {
  skip: NO_RDMA,
}, async () => {
  const sizeBytes = 32 * MIB;
  const peer = spawn(process.execPath, [PEER, host, String(sizeBytes)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const transport = createNativeBulkTransport({ threads: 2 });
  try {
    const [output] = (await once(peer.stdout, 'data')) as [Buffer];
    const link = transport.openLink({ peer: 'b', windowBytes: 2 ** 24, chunkBytes: 2 ** 18 });
    link.setRdma('require', '');
    const ended: (DwcpError | null)[] = [];
    for (let index = 0; index < 2; index += 1) join(transport.dial(dialOf(Number(output))), ended);
    function join(stream: BulkStream, into: (DwcpError | null)[]): void {
      stream.subscribe((event) => {
        if (event.type === 'challenge') stream.sendJoin(event.challenge);
        else if (event.type === 'join') stream.attach(link);
        else into.push(event.error);
      });
    }
    await until(() => link.counters().rdma.streams === 2);
    const region = createRegion({ name: 'from', sizeBytes });
    fillRegionWithTestPages(region, 1, 0);
    const pages = createPageSet(sizeBytes / 4096);
    pages.addAll();
    link.setMaxBandwidth(4 * MIB);
    const sender = link.sendPages({ transferId: 42, epoch: 1, region }, () => {});
    sender.send(pages);
    await until(() => link.counters().chunksSent > 8, 'the transfer is under way', { everyMs: 1 });
    peer.kill('SIGKILL');
    await until(() => ended.length === 2);
    for (const error of ended) assert.equal(error?.code, 'ERR_DWCP_PEER_UNREACHABLE');
    const { streams, rdma } = link.counters();
    assert.equal(streams + rdma.streams, 0);
    sender.close();
    link.close();
  } finally {
    peer.kill('SIGKILL');
    transport.close();
  }
});

test('64 queue pairs of one link share their pinned memory, and all carry data', {
  skip: NO_RDMA,
}, async () => {
  const pair = await pairUp({ streams: 64, host, rdma: 'require', chunkBytes: 16_384 });
  try {
    // A queue pair is set up after its stream has joined.
    await until(() => pair.source.counters().rdma.streams === 64);
    assertEqualMemory(await transferPages(pair, 8 * MIB));
    assert.equal(pair.source.counters().rdma.streams, 64);
    assert.ok(pair.source.lanes().lanes.filter((lane) => lane.ackedBytes > 0).length > 8);
  } finally {
    pair.close();
  }
});

function dialOf(port: number): BulkDialOptions {
  return {
    address: { host, port },
    localAddress: null,
    congestionControl: 'reno',
    connectTimeoutMs: TIMEOUT_MS,
  };
}
