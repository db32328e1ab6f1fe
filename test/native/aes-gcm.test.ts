/** Checks how the addon drives OpenSSL's AES-GCM: frames in parts, in place, and with reused contexts. */
import assert from 'node:assert/strict';
import { createCipheriv, randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { AesGcm } from '../../src/native.ts';
import { fc } from '../util/fast-check.ts';

const hex = (text: string): Buffer => Buffer.from(text, 'hex');

/** Test cases 4 and 16 of McGrew and Viega's specification of GCM. */
const KEY = 'feffe9928665731c6d6a8f9467308308';
const NONCE: Buffer = hex('cafebabefacedbaddecaf888');
const HEADER: Buffer = hex('feedfacedeadbeeffeedfacedeadbeefabaddad2');
const TEXT =
  'd9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72' +
  '1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39';
const VECTORS = [
  { key: KEY, tag: '5bc94fbc3221a5db94fae95ae7121a47' },
  { key: KEY + KEY, tag: '76fc6ece0f4e1768cddf8853bb2d551b' },
] as const;

/** Frames of several parts, whose sizes lie around a block and a page, or span several pages. */
const FRAMES = fc.array(
  fc.record({
    headerBytes: fc.nat(70),
    partBytes: fc.array(fc.oneof(fc.nat(40), fc.constant(4096), fc.nat(70_000)), { maxLength: 4 }),
    isInPlace: fc.boolean(),
  }),
  { minLength: 1, maxLength: 4 },
);

test('the cipher of frames matches the published AES-GCM test vectors', () => {
  for (const { key, tag } of VECTORS) {
    const parts = [hex(TEXT)];
    assert.deepEqual(new AesGcm(hex(key), true).encrypt(NONCE, HEADER, parts, parts), hex(tag));
    assert.ok(new AesGcm(hex(key), false).open(NONCE, HEADER, parts, parts, hex(tag)));
    assert.deepEqual(parts, [hex(TEXT)]);
  }
});

test("the cipher of frames agrees with Node's crypto however a frame is split", () => {
  const property = fc.property(fc.constantFrom(16, 32), FRAMES, (keyBytes, frames) => {
    const key = randomBytes(keyBytes);
    const [encryptor, opener] = [new AesGcm(key, true), new AesGcm(key, false)];
    for (const { headerBytes, partBytes, isInPlace } of frames) {
      const [nonce, header] = [randomBytes(12), randomBytes(headerBytes)];
      const parts = partBytes.map((bytes) => randomBytes(bytes));
      const allocateOutputs = (from: Buffer[]): Buffer[] =>
        isInPlace ? from : from.map((part) => Buffer.alloc(part.length));
      const text = Buffer.concat(parts);
      const node = createCipheriv(keyBytes === 16 ? 'aes-128-gcm' : 'aes-256-gcm', key, nonce);
      const expected = Buffer.concat([node.setAAD(header).update(text), node.final()]);

      const encrypted = allocateOutputs(parts);
      const tag = encryptor.encrypt(nonce, header, parts, encrypted);
      assert.deepEqual([Buffer.concat(encrypted), tag], [expected, node.getAuthTag()]);
      const opened = allocateOutputs(encrypted);
      assert.ok(opener.open(nonce, header, encrypted, opened, tag));
      assert.deepEqual(Buffer.concat(opened), text);
    }
  });
  fc.assert(property);
});

test('the cipher of frames rejects a frame with any byte changed, and still decrypts the next valid one', () => {
  const key = randomBytes(16);
  const [nonce, header, body] = [randomBytes(12), randomBytes(21), randomBytes(300)];
  const tag = new AesGcm(key, true).encrypt(nonce, header, [body], [body]);
  const opener = new AesGcm(key, false);
  const opens = (): boolean => opener.open(nonce, header, [body], [Buffer.alloc(300)], tag);
  for (const field of [nonce, header, body, tag]) {
    for (const [at, byte] of field.entries()) {
      field[at] = byte ^ (1 << (at % 8));
      assert.ok(!opens());
      field[at] = byte;
      assert.ok(opens());
    }
  }
});
