/** How the key and nonce checker judges sequences of encryptions. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Nonces } from '../../../sim/checkers/nonces.ts';
import { SimOpener, SimSealer } from '../../../sim/transport/bulk/seal.ts';

const SECRET = 'aa';

test('reusing a secret in both directions or after a restart is caught at the first frame', () => {
  const nonces = new Nonces();
  new SimSealer('host-0#1 to host-1, session 1', SECRET, nonces).encryptSmall(64);
  assert.equal(nonces.look(), null);
  new SimSealer('host-0#2 to host-1, session 1', SECRET, nonces).encryptSmall(64);
  assert.match(nonces.look()?.message ?? '', /with the key of host-0#1/);
});

test('a nonce may be reused to resend an identical chunk, but for nothing else', () => {
  const nonces = new Nonces();
  const seal = new SimSealer('host-0', SECRET, nonces).encryptChunk(1, 4_096, 7);
  nonces.sent(seal, 7);
  nonces.sent(seal, 7);
  assert.equal(nonces.look(), null);
  nonces.sent(seal, 8);
  assert.match(nonces.look()?.message ?? '', /another chunk/);
});

test('keys rotate, a replayed frame is rejected, and a different secret decrypts no frame', () => {
  const nonces = new Nonces();
  const sealer = new SimSealer('host-0', SECRET, nonces);
  const opener = new SimOpener(SECRET);
  const other = new SimOpener('bb');
  let last = sealer.encryptChunk(1, 100_000, 1);
  const first = last;
  for (let seq = 1; seq < 60; seq += 1) {
    assert.ok(opener.opens(last));
    assert.ok(opener.mark(last));
    assert.ok(!opener.mark(last), 'the second time it is a replay');
    assert.ok(!other.opens(last));
    last = sealer.encryptChunk(seq + 1, 100_000, seq);
  }
  assert.ok(last.generation > 5);
  assert.ok(sealer.isStale(first));
  assert.ok(!sealer.isStale(last));
  assert.ok(!opener.opens(first), 'the key of then is gone');
  assert.equal(nonces.look(), null);
});
