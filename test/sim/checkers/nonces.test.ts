/** How the key and nonce checker judges sequences of encryptions. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Nonces } from '../../../sim/checkers/nonces.ts';
import { SimEncryptor, SimOpener } from '../../../sim/transport/bulk/encryption.ts';

const SECRET = 'aa';

test('reusing a secret in both directions or after a restart is caught at the first frame', () => {
  const nonces = new Nonces();
  new SimEncryptor('host-0#1 to host-1, session 1', SECRET, nonces).encryptSmall(64);
  assert.equal(nonces.check(), null);
  new SimEncryptor('host-0#2 to host-1, session 1', SECRET, nonces).encryptSmall(64);
  assert.match(nonces.check()?.message ?? '', /with the key of host-0#1/);
});

test('a nonce may be reused to resend an identical chunk, but for nothing else', () => {
  const nonces = new Nonces();
  const stamp = new SimEncryptor('host-0', SECRET, nonces).encryptChunk(1, 4_096, 7);
  nonces.sent(stamp, 7);
  nonces.sent(stamp, 7);
  assert.equal(nonces.check(), null);
  nonces.sent(stamp, 8);
  assert.match(nonces.check()?.message ?? '', /another chunk/);
});

test('keys rotate, a replayed frame is rejected, and a different secret decrypts no frame', () => {
  const nonces = new Nonces();
  const encryptor = new SimEncryptor('host-0', SECRET, nonces);
  const opener = new SimOpener(SECRET);
  const other = new SimOpener('bb');
  let last = encryptor.encryptChunk(1, 100_000, 1);
  const first = last;
  for (let seq = 1; seq < 60; seq += 1) {
    assert.ok(opener.opens(last));
    assert.ok(opener.mark(last));
    assert.ok(!opener.mark(last), 'the second time it is a replay');
    assert.ok(!other.opens(last));
    last = encryptor.encryptChunk(seq + 1, 100_000, seq);
  }
  assert.ok(last.generation > 5);
  assert.ok(encryptor.isStale(first));
  assert.ok(!encryptor.isStale(last));
  assert.ok(!opener.opens(first), 'the key of then is gone');
  assert.equal(nonces.check(), null);
});
