import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../util/until.ts';
import { assertEqualMemory, MIB, pairUp, someKeys, transferPages } from './bulk-pair.ts';

for (const keys of [null, someKeys()]) {
  const kind = keys === null ? 'unencrypted' : 'encrypted';
  test(`the peer discards a bandwidth probe's filler data, and pages wait until the probe ends (${kind})`, async (t) => {
    const pair = await pairUp({ streams: 2, keys });
    t.after(() => pair.close());
    const probe = pair.source.probe?.(4 * MIB) ?? assert.fail('an idle link can be probed');
    assert.equal(pair.source.probe?.(MIB), null, 'one probe at a time');
    const transfer = transferPages(pair, 4 * MIB);
    await until(() => probe.progress().deliveredBytes >= 4 * MIB, 'the filler is delivered');
    await until(() => pair.target.counters().wireBytesReceived >= 4 * MIB, 'the filler is read');
    assert.ok(probe.progress().rates.length > 0);
    assert.equal(pair.target.counters().chunksWritten, 0);
    assert.ok(pair.source.counters().wireBytesSent < 4.1 * MIB, 'only the filler was sent');
    probe.close();
    assert.equal(pair.source.probe?.(MIB), null, 'a probe would stall the pages');
    assertEqualMemory(await transfer);
    assert.deepEqual(pair.lost, []);
  });
}

test('a bandwidth probe tolerates the closing of its stream and of its link', async (t) => {
  const pair = await pairUp({ streams: 2 });
  t.after(() => pair.close());
  const probe = pair.source.probe?.(64 * MIB) ?? assert.fail('an idle link can be probed');
  pair.streams[0]?.close();
  const transfer = transferPages(pair, MIB);
  probe.close();
  assertEqualMemory(await transfer);
  const last = pair.source.probe?.(MIB) ?? assert.fail('the other stream can be probed');
  pair.source.close();
  assert.deepEqual(last.progress(), { deliveredBytes: 0, rates: [] });
  last.close();
});
