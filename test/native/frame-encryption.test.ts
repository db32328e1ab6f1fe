import assert from 'node:assert/strict';
import { createCipheriv, createDecipheriv, createHmac, randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { type EncryptedFrame, FrameEncryptor, FrameOpener } from '../../src/native.ts';
import { fc } from '../util/fast-check.ts';

const SECRET: Buffer = Buffer.alloc(32, 5);
const WINDOW = 65_536;

interface NonceFields {
  readonly generation: number;
  readonly lane: number;
  readonly counter: number;
}

function nonceOf(bytes: Uint8Array): NonceFields {
  const nonce = Buffer.from(bytes);
  const counter = Number(nonce.readBigUInt64LE(4));
  return { lane: nonce.readUInt16LE(0), generation: nonce.readUInt16LE(2), counter };
}

function nonce({ lane, generation, counter }: NonceFields): Buffer {
  const bytes = Buffer.alloc(12);
  bytes.writeUInt16LE(lane, 0);
  bytes.writeUInt16LE(generation, 2);
  bytes.writeBigUInt64LE(BigInt(counter), 4);
  return bytes;
}

/** An independent implementation of the native key derivation, using Node's crypto. */
function keyOf(generation: number, keyBytes: number): Buffer {
  let secret: Buffer = SECRET;
  const derived = (label: string): Buffer => createHmac('sha256', secret).update(label).digest();
  for (let passed = 0; passed < generation; passed += 1) secret = derived('dwcp next secret');
  return derived('dwcp key').subarray(0, keyBytes);
}

function opened(opener: FrameOpener, header: Uint8Array, encrypted: EncryptedFrame): Buffer | null {
  const plain = opener.open(header, encrypted.nonce, encrypted.body, encrypted.tag);
  return plain === null ? null : Buffer.from(plain);
}

test("encrypted frames interoperate with Node's AES-GCM in both directions, for both key sizes", () => {
  for (const keyBytes of [16, 32] as const) {
    const algorithm = keyBytes === 16 ? 'aes-128-gcm' : 'aes-256-gcm';
    const encryptor = new FrameEncryptor(SECRET, keyBytes, 1000);
    const opener = new FrameOpener(SECRET, keyBytes);
    for (let index = 0; index < 40; index += 1) {
      const [header, body] = [randomBytes(48), randomBytes(index * 7)];
      const encrypted = encryptor.encryptChunk(header, body);
      const { generation, lane, counter } = nonceOf(encrypted.nonce);
      const key = keyOf(generation, keyBytes);
      const decipher = createDecipheriv(algorithm, key, encrypted.nonce).setAAD(header);
      decipher.setAuthTag(encrypted.tag);
      assert.deepEqual(Buffer.concat([decipher.update(encrypted.body), decipher.final()]), body);
      // Encrypt a frame with Node's crypto, using a nonce that the native sealer has not reached
      // yet.
      const next = nonce({ generation, lane, counter: counter + 1_000_000 });
      const cipher = createCipheriv(algorithm, key, next).setAAD(header);
      const text = Buffer.concat([cipher.update(body), cipher.final()]);
      const foreign = { nonce: next, body: text, tag: cipher.getAuthTag() };
      assert.deepEqual(opened(opener, header, foreign), body);
    }
    assert.ok(
      nonceOf(encryptor.encryptChunk(SECRET, SECRET).nonce).generation > 3,
      'the key never moved',
    );
  }
});

test('no nonce is used twice with a key, and no key exceeds its limits, for any frames and rotation limits', () => {
  const step = fc.record({ small: fc.boolean(), bytes: fc.nat(300) });
  const limits = fc.record({
    bytes: fc.integer({ min: 1, max: 2000 }),
    frames: fc.integer({ min: 1, max: 20 }),
  });
  fc.assert(
    fc.property(limits, fc.array(step, { minLength: 1, maxLength: 200 }), (limit, steps) => {
      const encryptor = new FrameEncryptor(SECRET, 16, limit.bytes, limit.frames);
      const seen = new Set<string>();
      const framesPerLane = new Map<string, number>();
      const bytesPerKey = new Map<number, number>();
      for (const { small, bytes } of steps) {
        const [header, body] = [Buffer.alloc(48), Buffer.alloc(bytes)];
        const encrypted = small
          ? encryptor.encryptSmall(header, body)
          : encryptor.encryptChunk(header, body);
        const { generation, lane } = nonceOf(encrypted.nonce);
        const name = Buffer.from(encrypted.nonce).toString('hex');
        assert.ok(!seen.has(name), `${name} was drawn twice`);
        seen.add(name);
        const frames = (framesPerLane.get(`${generation} ${lane}`) ?? 0) + 1;
        framesPerLane.set(`${generation} ${lane}`, frames);
        assert.ok(frames <= limit.frames, `${frames} frames on a lane of one key`);
        const before = bytesPerKey.get(generation) ?? 0;
        bytesPerKey.set(generation, before + 48 + bytes);
        assert.ok(before === 0 || before + 48 + bytes <= limit.bytes, 'a key was worn out');
      }
    }),
    { numRuns: 200 },
  );
});

test('a frame with any bit flipped in its header, nonce, body or tag fails to decrypt', () => {
  const encryptor = new FrameEncryptor(SECRET, 16);
  const opener = new FrameOpener(SECRET, 16);
  const [header, body] = [randomBytes(48), randomBytes(40)];
  const { nonce: drawn, body: text, tag } = encryptor.encryptChunk(header, body);
  const parts = [header, drawn, text, tag].map((part) => Buffer.from(part));
  const opens = (): boolean => {
    const [h, n, b, t] = parts as [Buffer, Buffer, Buffer, Buffer];
    return opener.open(h, n, b, t) !== null;
  };
  for (const part of parts) {
    for (let bit = 0; bit < part.length * 8; bit += 1) {
      part.writeUInt8(part.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3);
      assert.ok(!opens(), `bit ${bit} of a part of ${part.length} bytes`);
      part.writeUInt8(part.readUInt8(bit >> 3) ^ (1 << (bit & 7)), bit >> 3);
    }
  }
  assert.ok(opens(), 'it does not even open unharmed');
});

test('a frame does not decrypt with a key from a different secret or of a different size', () => {
  const header = randomBytes(48);
  const encrypted = new FrameEncryptor(SECRET, 16).encryptChunk(header, randomBytes(100));
  assert.equal(opened(new FrameOpener(Buffer.alloc(32, 6), 16), header, encrypted), null);
  assert.equal(opened(new FrameOpener(SECRET, 32), header, encrypted), null);
});

test('the replay window accepts exactly the unseen counters that are within its range', () => {
  const near = fc.integer({ min: 1, max: 300 });
  const far = fc.integer({ min: 1, max: 4 * WINDOW });
  fc.assert(
    fc.property(fc.array(fc.oneof(near, far), { maxLength: 400 }), (counters) => {
      const opener = new FrameOpener(SECRET, 16);
      const seen = new Set<number>();
      let highest = 0;
      for (const counter of counters) {
        const isNew = !seen.has(counter) && highest - counter < WINDOW;
        assert.equal(opener.mark(nonce({ lane: 3, generation: 0, counter })), isNew, `${counter}`);
        seen.add(counter);
        highest = Math.max(highest, counter);
      }
    }),
    { numRuns: 300 },
  );
});

test('each nonce lane and each key generation has its own replay window', () => {
  const opener = new FrameOpener(SECRET, 16);
  const at = (lane: number, generation: number): Buffer => nonce({ lane, generation, counter: 9 });
  for (const [lane, generation] of [
    [0, 0],
    [1, 0],
    [0, 1],
  ] as const) {
    assert.ok(opener.mark(at(lane, generation)));
    assert.ok(!opener.mark(at(lane, generation)));
  }
});

test('only an authentic frame advances the key, by one generation, and the previous key still decrypts late frames', () => {
  const encryptor = new FrameEncryptor(SECRET, 16, 1000);
  const header = randomBytes(48);
  const encrypted = Array.from({ length: 5 }, () =>
    encryptor.encryptChunk(header, randomBytes(900)),
  );
  assert.deepEqual(
    encrypted.map((each) => nonceOf(each.nonce).generation),
    [0, 1, 2, 3, 4],
  );
  const [first, second, third, fourth, fifth] = encrypted as [
    EncryptedFrame,
    EncryptedFrame,
    EncryptedFrame,
    EncryptedFrame,
    EncryptedFrame,
  ];
  const opener = new FrameOpener(SECRET, 16);
  assert.equal(opened(opener, header, fifth), null, 'nobody skips keys');
  const lie = { ...first, nonce: nonce({ ...nonceOf(first.nonce), generation: 1 }) };
  assert.equal(opened(opener, header, lie), null);
  assert.equal(opened(opener, header, third), null, 'a forged number moved the keys');
  for (const each of [first, second, first, third]) assert.ok(opened(opener, header, each));
  assert.ok(opened(opener, header, second), 'what was late by one key is lost');
  assert.equal(opened(opener, header, first), null, 'a key was kept for ever');
  assert.ok(opened(opener, header, fourth));
});

test('a sender can decrypt its own chunk, which becomes stale once its counter is old or its key is rotated', () => {
  const encryptor = new FrameEncryptor(SECRET, 16, 200_000_000);
  const [header, body] = [randomBytes(48), randomBytes(5000)];
  const encrypted = encryptor.encryptChunk(header, body);
  assert.ok(!encryptor.isStale(encrypted.nonce));
  const plain = encryptor.decrypt(header, encrypted.nonce, encrypted.body, encrypted.tag);
  assert.deepEqual(plain, body);
  assert.equal(
    encryptor.decrypt(randomBytes(48), encrypted.nonce, encrypted.body, encrypted.tag),
    null,
  );
  for (let frames = 0; frames < WINDOW / 2 - 1; frames += 1) encryptor.encryptChunk(header, header);
  assert.ok(!encryptor.isStale(encrypted.nonce));
  encryptor.encryptChunk(header, header);
  assert.ok(encryptor.isStale(encrypted.nonce));

  const worn = new FrameEncryptor(SECRET, 16, 100);
  const old = worn.encryptChunk(header, body);
  assert.ok(!worn.isStale(old.nonce));
  worn.encryptChunk(header, body);
  assert.ok(worn.isStale(old.nonce));
  assert.deepEqual(worn.decrypt(header, old.nonce, old.body, old.tag), body);
});

test("many small frames do not make a chunk's nonce stale", () => {
  const encryptor = new FrameEncryptor(SECRET, 16);
  const chunk = encryptor.encryptChunk(SECRET, SECRET);
  for (let frames = 0; frames < WINDOW; frames += 1)
    encryptor.encryptSmall(SECRET, Buffer.alloc(0));
  assert.ok(!encryptor.isStale(chunk.nonce));
});
