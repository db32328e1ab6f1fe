/** The conformance suite for bulk transports, which tests them through the port. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test as plainTest } from 'node:test';
import type { ByteReceiveEvent, ByteSendEvent } from '../../src/ports/transport.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import {
  assertEqualMemory,
  MIB,
  type Pair,
  type PairOptions,
  pairUp as plainPairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';

/** Optional capabilities, which a transport under test may declare missing. */
export type BulkCapability = 'transfers' | 'local sockets of the kernel';

/** One bulk transport under test. All run the same tests, each with sizes that suit it. */
export interface BulkArm {
  readonly name: string;
  /** The reason to skip the suite (a capability that this machine lacks), or false. */
  readonly skip: string | false;
  readonly lacks?: readonly BulkCapability[];
  readonly options: () => Pick<PairOptions, 'host' | 'rdma' | 'ground'>;
  /** How many bytes to transfer in tests where the size matters. */
  readonly bytes: number;
  /** A rate slow enough for a test to inject a fault during the transfer. */
  readonly bytesPerSec: number;
  /** A bandwidth limit that this machine can easily reach. */
  readonly limit: number;
  /** Asserts after a transfer that the data really used this transport. */
  readonly check: (pair: Pair) => void;
}

export function bulkSuite(arm: BulkArm): void {
  const needing =
    (...needs: readonly BulkCapability[]) =>
    (name: string, body: () => Promise<void>): void => {
      const missing = needs.find((need) => arm.lacks?.includes(need));
      const skip = missing === undefined ? arm.skip : `declares that it has no ${missing}`;
      plainTest(`${arm.name}: ${name}`, { skip }, body);
    };
  const testStreams = needing();
  const test = needing('transfers');
  const testBytes = needing('transfers', 'local sockets of the kernel');
  const pairUp = (options: PairOptions): Promise<Pair> =>
    plainPairUp({ ...arm.options(), ...options });

  testStreams(
    'connected streams are up at both ends, and close at both ends when either side closes them',
    async () => {
      const pair = await pairUp({ streams: 2 });
      const isUp = (count: number) => (): boolean =>
        [pair.source, pair.target].every((link) => link.counters().streams === count);
      try {
        await until(isUp(2));
        pair.streams[0]?.close();
        pair.accepted[1]?.close();
        await until(isUp(0));
      } finally {
        pair.close();
      }
    },
  );

  test('zero and random pages arrive bit-exact over four streams', async () => {
    const pair = await pairUp({ streams: 4 });
    try {
      const transferResult = await transferPages(pair, arm.bytes);
      assertEqualMemory(transferResult);
      const pages = arm.bytes / 4096;
      assert.deepEqual(transferResult.toldPages, [pages, 0]);
      assert.equal(transferResult.counters.zeroPages, pages / 4);
      assert.equal(transferResult.counters.rawPages, (pages * 3) / 4);
      assert.equal(transferResult.counters.ackedBytes, arm.bytes);
      assert.equal(transferResult.counters.pendingPages, 0);
      assert.ok(transferResult.counters.wireBytes < arm.bytes * 0.766, 'zero pages went as bytes');
      assert.equal(pair.source.counters().streams, 4);
      arm.check(pair);
    } finally {
      pair.close();
    }
  });

  test('killing one of four streams during a transfer loses no data', async () => {
    const pair = await pairUp({ streams: 4 });
    try {
      pair.source.setMaxBandwidth(arm.bytesPerSec);
      const transferResult = await transferPages(pair, arm.bytes, () => {
        const timer = setInterval(() => {
          if (pair.source.counters().chunksSent < arm.bytes / (1.6 * MIB)) return;
          clearInterval(timer);
          pair.streams[1]?.close();
          pair.source.setMaxBandwidth(0);
        }, 1);
      });
      assertEqualMemory(transferResult);
      await until(() => pair.source.counters().streams === 3);
    } finally {
      pair.close();
    }
  });

  test('a transfer completes with a window smaller than one chunk', async () => {
    const pair = await pairUp({ streams: 2, windowBytes: 65536 });
    try {
      assertEqualMemory(await transferPages(pair, 4 * MIB));
    } finally {
      pair.close();
    }
  });

  test('single-page chunks over eight streams arrive bit-exact with one and with four I/O threads', async () => {
    for (const threads of [1, 4]) {
      const pair = await pairUp({ streams: 8, chunkBytes: 4096, threads });
      try {
        const bytes = arm.bytes / 4;
        const transferResult = await transferPages(pair, bytes);
        assertEqualMemory(transferResult);
        const rawPages = (bytes / 4096) * 0.75;
        assert.equal(transferResult.counters.rawPages, rawPages);
        const { chunksSent, chunksReinjected } = pair.source.counters();
        assert.ok(chunksSent >= rawPages && chunksReinjected === 0, `${chunksSent} chunks`);
      } finally {
        pair.close();
      }
    }
  });

  test('the transfer rate exceeds the bandwidth limit by less than 5%, and in simulation reaches 80% of it', async () => {
    const options = arm.options();
    const pair = await plainPairUp({ ...options, streams: 4 });
    try {
      const limit = arm.limit;
      pair.source.setMaxBandwidth(limit);
      // Transfer enough that the token bucket's burst and its one-chunk overdraft stay within the
      // 5% tolerance.
      const { counters, tookMs } = await transferPages(
        pair,
        Math.ceil((4 * arm.limit) / MIB) * MIB,
      );
      const rate = (counters.wireBytes / tookMs) * 1000;
      assert.ok(rate < limit * 1.05, `${rate} bytes/s is above the limit`);
      // A stall can lower any real rate, so check the lower bound only in simulation.
      if (options.ground === undefined) return;
      assert.ok(rate > limit * 0.8, `${rate} bytes/s leaves too much of the limit unused`);
    } finally {
      pair.close();
    }
  });

  test('an expedited transfer does not wait for the bandwidth limit, and the next one pays for it', async () => {
    const pair = await pairUp({ streams: 2, chunkBytes: 65536 });
    try {
      // At this rate, each of these transfers would take days.
      pair.source.setMaxBandwidth(10);
      assertEqualMemory(await transferPages(pair, MIB, () => pair.source.expedite([1], MIB), 1));
      const { chunksSent } = pair.source.counters();
      const waiting = transferPages(pair, MIB, () => {}, 2);
      const urgent = await transferPages(pair, MIB, () => pair.source.expedite([3], MIB), 3);
      assertEqualMemory(urgent);
      assert.equal(pair.source.counters().chunksSent, 2 * chunksSent);
      pair.source.setMaxBandwidth(0);
      assertEqualMemory(await waiting);
    } finally {
      pair.close();
    }
  });

  test('a sender fails instead of hanging if the receiver does not know the transfer', async () => {
    const pair = await pairUp({ streams: 1 });
    try {
      const region = pair.ground.region(MIB, 1, 0);
      const pages = pair.ground.pageSet(MIB / 4096);
      pages.addAll();
      const error = await new Promise<DwcpError>((resolve) => {
        const name = { transferId: 9, epoch: 1 };
        const sender = pair.source.sendPages({ ...name, region }, (event) => {
          if (event.type === 'failed') resolve(event.error);
        });
        sender.send(pages);
      });
      assert.equal(error.code, 'ERR_DWCP_PROTOCOL');
    } finally {
      pair.close();
    }
  });

  testStreams('connecting to a closed port fails with ECONNREFUSED', async () => {
    const pair = await pairUp({ streams: 0 });
    try {
      pair.listening.close();
      const refused = { code: 'ERR_DWCP_PEER_UNREACHABLE', errno: 'ECONNREFUSED' };
      await assert.rejects(pair.redial(), refused);
    } finally {
      pair.close();
    }
  });

  testBytes(
    'a tunnelled byte stream arrives in order, and the receiving side can send data back',
    async () => {
      const pair = await pairUp({ streams: 3 });
      const directory = mkdtempSync(join(tmpdir(), 'dwcp-bulk-'));
      const name = { transferId: 5, epoch: 2 };
      const bytes = randomBytes(arm.bytes / 8);
      const received: Buffer[] = [];
      const server = createServer((socket: Socket) => {
        socket.on('data', (piece) => received.push(piece));
        socket.on('end', () => socket.end('thanks'));
      });
      try {
        const connectPath = join(directory, 'target');
        await new Promise<void>((resolve) => server.listen(connectPath, resolve));
        const receiveEvents: ByteReceiveEvent[] = [];
        const sendEvents: ByteSendEvent[] = [];
        const windowBytes = MIB;
        await new Promise<void>((resolve) => {
          pair.target.receiveBytes({ ...name, connectPath, windowBytes }, (event) => {
            receiveEvents.push(event);
            if (event.type === 'return') sender.writeReturn(event.bytes);
          });
          const listenPath = join(directory, 'source');
          const sender = pair.source.sendBytes({ ...name, listenPath, windowBytes }, (event) => {
            sendEvents.push(event);
          });
          const local = connect({ path: listenPath, allowHalfOpen: true });
          local.end(bytes);
          let answer = '';
          local.on('data', (piece) => {
            answer += piece.toString();
            if (answer === 'thanks') resolve();
          });
        });
        assert.ok(Buffer.concat(received).equals(bytes), 'bytes differ');
        // The answer bypasses the link, so it may overtake the last acknowledgement.
        await until(() => sendEvents.length >= 2);
        assert.deepEqual(
          sendEvents.map((event) => event.type),
          ['connected', 'drained'],
        );
        assert.deepEqual(
          receiveEvents.map((event) => event.type).filter((type) => type !== 'closed'),
          ['connected', 'return'],
        );
      } finally {
        server.close();
        pair.close();
        rmSync(directory, { recursive: true });
      }
    },
  );
}
