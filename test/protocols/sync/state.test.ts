import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeState, encodeState } from '../../../src/actors/sync/state/wire.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { CHUNKS, StateChain } from './state-chain.ts';

const calm = new StateChain().until();
const lastUs = ({ arrivedUs }: StateChain) => Math.max(...Object.values(arrivedUs));

test('hosts pass the state along a chain, so reaching three hosts takes under 10 % longer than reaching one', () => {
  assert.deepEqual(calm.served, { o: CHUNKS, a: CHUNKS, b: CHUNKS, c: 0 });
  assert.ok(lastUs(calm) < 1.1 * (calm.arrivedUs['a'] ?? 0));
  assert.equal(calm.open.size, 0);
});

test('a host that dies at any chunk barely delays the other hosts, and is reported', () => {
  for (const victim of 'abc') {
    for (let held = 0; held < CHUNKS - 1; held += 6) {
      const chain = new StateChain();
      chain.until(() => chain.shelf(victim).size >= held).kill(victim);
      const { outcome } = chain.until();
      assert.equal(
        outcome?.ok === false && outcome.error.message,
        `"s" did not reach ${victim} (no progress for 30 s)`,
      );
      assert.ok(lastUs(chain) < 1.3 * lastUs(calm), `${victim} at ${held}`);
    }
  }
});

test('a host that restarts after receiving 90 % fetches only the remaining 10 %', () => {
  const chain = new StateChain();
  chain.until(() => chain.shelf('b').size === 0.9 * CHUNKS).kill('b');
  chain.until(() => chain.world.nowUs > 5e6).start('b');
  const { outcome } = chain.until();
  assert.equal(outcome?.ok && outcome.value[1]?.fetchedBytes, 0.1 * CHUNKS);
});

test('a host that corrupts or withholds chunks is bypassed', () => {
  for (const kind of ['liars', 'misers'] as const) {
    const chain = new StateChain();
    chain[kind].add('a');
    assert.equal(chain.until().outcome?.ok, true);
    assert.deepEqual([...chain.refused], kind === 'liars' ? ['a'] : []);
    chain.until(() => chain.open.size === 0);
  }
});

test('an origin host whose own chunks are corrupt gets an error', () => {
  const chain = new StateChain();
  chain.liars.add('o');
  const { outcome } = chain.until();
  assert.equal(outcome?.ok === false && outcome.error.code, 'ERR_DWCP_CORRUPT');
});

test('lost messages delay the transfer but do not fail it', () => {
  for (let seed = 1; seed <= 10; seed += 1)
    assert.equal(new StateChain(seed, 2_000).until().outcome?.ok, true);
});

test('an offer whose name or hash is a path, or whose chunk size is too large, is dropped', () => {
  const chunk = { hash: 'a'.repeat(64), sizeBytes: 9, storedBytes: 9 };
  const offer = { type: 'offer', name: 's', run: 1, supplier: 'a', chunks: [chunk] } as const;
  assert.deepEqual(decodeState(encodeState(offer)), offer);
  for (const wrong of [
    { name: '../s' },
    { chunks: [{ ...chunk, hash: '../x' }] },
    { chunks: [{ ...chunk, sizeBytes: 2 ** 30 }] },
  ]) {
    assert.equal(decodeState(encodeState({ ...offer, ...wrong })), null);
  }
});

test('a publication without a data connection fails within seconds, and says why', () => {
  const chain = new StateChain();
  chain.misers.add('o');
  chain.dataProblem = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'port 7001 is closed');
  const { outcome, world } = chain.until();
  assert.match(outcome?.ok === false ? outcome.error.message : '', /port 7001/);
  assert.ok(world.nowUs < 5e6);
});
