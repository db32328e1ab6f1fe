import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  pairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { HEADER_BYTES } from './frames.ts';
import { tcpProxy } from './tcp-proxy.ts';

const CHUNK_HEADER = Buffer.from('DWCB\x01\x04', 'latin1');

/**
 * Sends all traffic through a proxy until the proxy has corrupted some of it. Then a direct stream
 * joins the link.
 */
async function findsDamage(
  damage: (bytes: Buffer, offset: number) => boolean,
  wanted: RegExp,
): Promise<void> {
  const pair = await pairUp({ streams: 0 });
  let damaged = false;
  const proxy = await tcpProxy(pair.port, (bytes, offset) => {
    damaged ||= damage(bytes, offset);
    return true;
  });
  try {
    await dialJoined(pair.dialling, pair.source, proxy.port);
    const transfer = transferPages(pair, 8 * MIB);
    await until(() => pair.lost.length > 0);
    assert.ok(damaged);
    await dialJoined(pair.dialling, pair.source, pair.port);
    assertEqualMemory(await transfer);
    assert.equal(pair.target.counters().chunksCorrupt, 1);
    assert.ok(pair.source.counters().chunksReinjected > 0, 'nothing was sent again');
    assert.equal(pair.lost.length, 1);
    assert.equal(pair.lost[0]?.code, 'ERR_DWCP_CORRUPT');
    assert.match(pair.lost[0]?.message ?? '', wanted);
  } finally {
    proxy.close();
    pair.close();
  }
}

test('a bit flipped in a chunk on the wire is detected and counted, and the chunk is resent', async () => {
  await findsDamage((bytes, offset) => {
    // Deep in the payload of the first chunk.
    const at = 100_000 - offset;
    if (at < 0 || at >= bytes.length) return false;
    bytes.writeUInt8(bytes.readUInt8(at) ^ 0x08, at);
    return true;
  }, /chunk .* checksum/);
});

test('a length field corrupted on the wire is detected instead of making the receiver hang', async () => {
  await findsDamage((bytes) => {
    const at = bytes.indexOf(CHUNK_HEADER);
    if (at < 0 || at + HEADER_BYTES > bytes.length) return false;
    // Make the header announce a body that is 8 MiB longer than the real one.
    bytes.writeUInt8(bytes.readUInt8(at + 10) ^ 0x80, at + 10);
    return true;
  }, /header .* check/);
});
