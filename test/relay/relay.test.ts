/** Two relays with real links and sockets, between programs that are unaware of them. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { checkout } from '../tidy/source-file.ts';
import { all, type Pair, startPair } from './pair.ts';

const MIB = 2 ** 20;
const digestOf = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex');

/**
 * Sends a greeting first, as an NBD server does, and then replies with the digest of what it
 * received.
 */
async function digester(socket: Socket): Promise<void> {
  socket.write('greeting');
  socket.end(digestOf(await all(socket)));
}

async function carry(pair: Pair, bytes: Uint8Array): Promise<void> {
  assert.equal(`${await all(pair.dial().end(bytes))}`, `greeting${digestOf(bytes)}`);
}

describe('two relays', () => {
  for (const encode of ['always', 'never'] as const) {
    test(`carry several connections in both directions until each closes (encode: ${encode})`, async (t) => {
      const pair = await startPair(t, digester, { encode });
      const sizes = [0, 1, 4096, MIB, MIB + 1, 9 * MIB + 123];
      await Promise.all(sizes.map((size) => carry(pair, randomBytes(size))));
      for (const _ of sizes) {
        const { reason, encoded } = await pair.ended();
        assert.deepEqual({ reason, encoded }, { reason: null, encoded: encode === 'always' });
      }
    });
  }

  test('compress the data that they forward', async (t) => {
    const pair = await startPair(t, digester);
    await carry(pair, Buffer.alloc(2 * MIB, 'words that come again '));
    assert.ok((await pair.ended()).wireBytes < MIB / 4);
  });

  test('forward streams recorded from real QEMUs, both complete and truncated', async (t) => {
    const pair = await startPair(t, digester);
    const directory = join(checkout, 'test/native/qemu-streams');
    for (const name of readdirSync(directory)) {
      const stream = gunzipSync(readFileSync(join(directory, name)));
      await carry(pair, stream);
      await carry(pair, stream.subarray(0, stream.length >> 1));
    }
  });

  test('send no faster than their bandwidth limit', async (t) => {
    const pair = await startPair(t, digester, { maxBytesPerSec: 4 * MIB });
    const beganMs = performance.now();
    await carry(pair, randomBytes(4 * MIB));
    // The last chunk, at most 1 MiB, is sent without waiting for the rate limit.
    assert.ok(performance.now() - beganMs > 600);
  });

  test('do not leave a client hanging on a server that accepts the connection and stays silent', async (t) => {
    const pair = await startPair(t, () => {}, { handshakeTimeoutMs: 50 });
    assert.equal((await all(pair.dial())).length, 0);
    assert.match(`${(await pair.ended()).reason}`, /did not answer in time/);
  });

  test('connect only to endpoints that the other host offered', async (t) => {
    const pair = await startPair(t, digester);
    assert.equal((await all(pair.dial(pair.refused).end('hello'))).length, 0);
    assert.match(`${(await pair.ended()).reason}`, /the peer's relay does not allow/);
  });

  test('create sockets that only their owner can access, and remove them afterwards', async (t) => {
    const { here, first } = await startPair(t, digester);
    assert.equal(statSync(here).mode & 0o777, 0o600);
    await first.stop();
    assert.equal(existsSync(here), false);
  });
});
