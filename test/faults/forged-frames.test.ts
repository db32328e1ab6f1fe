/** Tests an encrypted link against a peer that lacks the keys or replays recorded frames. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  createRegion,
  digestPages,
  FrameEncryptor,
  fillRegionWithTestPages,
  type NativeRegion,
} from '../../src/native.ts';
import {
  assertEqualMemory,
  MIB,
  type Pair,
  pairUp,
  someKeys,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { encryptedFrame } from './encrypted-frames.ts';
import { FRAME_TYPE, frame, HEADER_BYTES, headerCheck, pageChunk } from './frames.ts';
import { RawPeer } from './raw-peer.ts';

const PAGES = 64;
const NAME = { transferId: 1000, epoch: 3 };
const FIRST = { ...NAME, seq: 1 };
const RESET = 7;

interface Field {
  readonly pair: Pair;
  readonly region: NativeRegion;
  /** Encrypts with the source's keys, which lets the test impersonate the source. */
  readonly encryptor: FrameEncryptor;
  writtenPages(): number;
  closeTransfer(): void;
  close(): void;
}

async function field(): Promise<Field> {
  const keys = someKeys();
  const pair = await pairUp({ streams: 1, windowBytes: MIB, chunkBytes: 64 * 1024, keys });
  const region = createRegion({ name: 'sealed', sizeBytes: PAGES * 4096 });
  fillRegionWithTestPages(region, 5, 0);
  const receiver = pair.target.receivePages({ ...NAME, region }, () => {});
  const encryptor = new FrameEncryptor(keys.sendSecret, 16);
  const writtenPages = (): number => receiver.counters().writtenPages;
  // The source's own stream uses this key's first nonces, so skip past them.
  for (let drawn = 0; drawn < 1000; drawn += 1) {
    encryptor.encryptChunk(Buffer.alloc(48), Buffer.alloc(1));
    encryptor.encryptSmall(Buffer.alloc(48), Buffer.alloc(0));
  }
  const closeTransfer = (): void => receiver.close();
  return { pair, region, encryptor, writtenPages, closeTransfer, close: () => pair.close() };
}

/** Sends the frames on a new connection, and returns why the target closed it. */
async function endOf({ pair }: Field, ...frames: readonly Uint8Array[]): Promise<string> {
  const lost = pair.lost.length;
  const peer = new RawPeer(pair.port);
  await peer.join();
  peer.drain();
  for (const bytes of frames) peer.send(bytes);
  await peer.gone;
  await until(() => pair.lost.length > lost);
  const { code, message } = pair.lost.at(-1) ?? {};
  return `${code}: ${message}`;
}

const RUN = { firstPage: 0, count: 2 };
const PAGE_BODY = ((): Buffer => {
  const map = Buffer.alloc(8);
  map.writeUInt32LE(RUN.count, 4);
  return Buffer.concat([map, Buffer.alloc(2 * 4096, 0xee)]);
})();
const PAGE_FIELDS = { type: FRAME_TYPE.chunkPages, ...FIRST, mapEntries: 1, rawBytes: 2 * 4096 };

test('an encrypted frame with a flipped bit in header, nonce, body or tag closes its stream and changes no memory', async () => {
  const own = await field();
  try {
    const before = digestPages(own.region, 0, PAGES);
    const frames: readonly (readonly [string, Buffer])[] = [
      ['a chunk of pages', encryptedFrame(own.encryptor, PAGE_FIELDS, PAGE_BODY)],
      [
        'a chunk of bytes',
        encryptedFrame(
          own.encryptor,
          { type: FRAME_TYPE.chunkBytes, ...FIRST, rawBytes: 64 },
          Buffer.alloc(64),
        ),
      ],
      [
        'an acknowledgement',
        encryptedFrame(
          own.encryptor,
          { type: FRAME_TYPE.ack, ...FIRST, credit: 1e9 },
          Buffer.alloc(8),
        ),
      ],
      ['a reset', encryptedFrame(own.encryptor, { type: RESET, ...NAME }, Buffer.alloc(0))],
    ];
    let forged = 0;
    for (const [what, good] of frames) {
      const places = [16, 25, HEADER_BYTES, HEADER_BYTES + 12, good.length - 17, good.length - 1];
      for (const at of places) {
        const bytes = Buffer.from(good);
        bytes.writeUInt8(bytes.readUInt8(at) ^ 0x10, at);
        // Recompute the header checksum, as an attacker could.
        bytes.writeUInt16LE(headerCheck(bytes.subarray(0, HEADER_BYTES)), 6);
        assert.match(await endOf(own, bytes), /CORRUPT: .*failed authentication/, `${what} ${at}`);
        forged += 1;
      }
    }
    assert.equal(own.pair.target.counters().framesForged, forged);
    assert.deepEqual(digestPages(own.region, 0, PAGES), before);
    assert.equal(own.writtenPages(), 0);
    assertEqualMemory(await transferPages(own.pair, MIB));
  } finally {
    own.close();
  }
});

test('on an encrypted link, a plaintext frame or one with the wrong key closes its stream and changes no memory', async () => {
  const own = await field();
  try {
    const before = digestPages(own.region, 0, PAGES);
    const stranger = new FrameEncryptor(Buffer.alloc(32, 99), 16);
    const other = new FrameEncryptor(someKeys().receiveSecret, 16);
    const ack = { type: FRAME_TYPE.ack, ...NAME, seq: 0, credit: 1e12 };
    const cases: readonly (readonly [string, Buffer, RegExp])[] = [
      [
        'a plain chunk',
        pageChunk(FIRST, [RUN], 0xee),
        /PROTOCOL: .*unencrypted frame on an encrypted link/,
      ],
      ['a plain acknowledgement', frame(ack), /PROTOCOL: .*unencrypted frame on an encrypted link/],
      [
        'a plain reset',
        frame({ type: RESET, ...NAME }),
        /PROTOCOL: .*unencrypted frame on an encrypted link/,
      ],
      [
        'a chunk of a stranger',
        encryptedFrame(stranger, PAGE_FIELDS, PAGE_BODY),
        /CORRUPT: .*failed authentication/,
      ],
      [
        'a forged acknowledgement',
        encryptedFrame(stranger, ack, Buffer.alloc(0)),
        /CORRUPT: .*failed authentication/,
      ],
      [
        'our own direction, reflected',
        encryptedFrame(other, PAGE_FIELDS, PAGE_BODY),
        /CORRUPT: .*failed authentication/,
      ],
      ['less than a nonce and a tag', cutShort(), /PROTOCOL: .*length/],
      [
        'a sealed join',
        encryptedFrame(stranger, { type: FRAME_TYPE.join }, PAGE_BODY.subarray(0, 9)),
        /PROTOCOL/,
      ],
    ];
    for (const [what, bytes, wanted] of cases) {
      assert.match(await endOf(own, bytes), wanted, what);
    }
    assert.deepEqual(digestPages(own.region, 0, PAGES), before);
    assert.equal(own.writtenPages(), 0);
    assertEqualMemory(await transferPages(own.pair, MIB));
  } finally {
    own.close();
  }
});

function cutShort(): Buffer {
  const bytes = encryptedFrame(
    new FrameEncryptor(Buffer.alloc(32), 16),
    { type: RESET },
    Buffer.alloc(0),
  );
  bytes.writeUInt32LE(27, 8);
  bytes.writeUInt16LE(headerCheck(bytes.subarray(0, HEADER_BYTES)), 6);
  return bytes;
}

test('an unencrypted link refuses an encrypted frame', async () => {
  const pair = await pairUp({ streams: 0 });
  try {
    const encryptor = new FrameEncryptor(Buffer.alloc(32), 16);
    const peer = new RawPeer(pair.port);
    await peer.join();
    peer.drain();
    peer.send(encryptedFrame(encryptor, { type: RESET, ...NAME }, Buffer.alloc(0)));
    await peer.gone;
    await until(() => pair.lost.length > 0);
    assert.match(pair.lost[0]?.message ?? '', /an encrypted frame on an unencrypted link/);
  } finally {
    pair.close();
  }
});

test('a replayed reset or acknowledgement closes its stream, whichever stream it arrives on', async () => {
  const own = await field();
  try {
    const reset = encryptedFrame(own.encryptor, { type: RESET, ...NAME }, Buffer.alloc(0));
    assert.match(await endOf(own, reset, reset), /PROTOCOL: .*rejected as a replay/);
    assert.match(await endOf(own, reset), /PROTOCOL: .*rejected as a replay/);
    const ack = { type: FRAME_TYPE.ack, ...NAME, credit: 9 };
    const credit = encryptedFrame(own.encryptor, ack, Buffer.alloc(0));
    assert.match(await endOf(own, credit, credit), /PROTOCOL: .*rejected as a replay/);
    assert.equal(own.pair.target.counters().framesReplayed, 3);
  } finally {
    own.close();
  }
});

test('a replayed chunk is ignored as a duplicate during its transfer, and refused by a later transfer with the same id', async () => {
  const own = await field();
  const { pair, region } = own;
  try {
    const chunk = encryptedFrame(own.encryptor, PAGE_FIELDS, PAGE_BODY);
    const peer = new RawPeer(pair.port);
    await peer.join();
    peer.drain();
    peer.send(chunk);
    peer.send(chunk);
    await until(() => pair.target.counters().chunksDuplicate === 1);
    assert.equal(own.writtenPages(), 2);
    peer.close();
    await until(() => pair.lost.length === 1);
    // Restart the transfer with the same id on clean memory. The replayed chunk must be rejected.
    own.closeTransfer();
    const again = pair.target.receivePages({ ...NAME, region }, () => {});
    assert.match(await endOf(own, chunk), /PROTOCOL: .*rejected as a replay/);
    assert.equal(again.counters().writtenPages, 0);
    assert.equal(pair.target.counters().framesReplayed, 1);
  } finally {
    own.close();
  }
});
