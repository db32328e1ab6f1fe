/** A large VM with private RAM, on an encrypted link. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../util/until.ts';
import { countsOn, type Hosts, LOUD, PAGES, processesOf, start, withHosts } from './hosts.ts';

const LARGE = LOUD.map((arg) =>
  arg.startsWith('memory-backend-memfd')
    ? 'memory-backend-ram,id=mem0,size=1G'
    : arg.replace(/^64M$/, '1G'),
);

async function thereAndBack(hosts: Hosts): Promise<void> {
  const { cluster, a, b, watch } = hosts;
  await start(hosts, LARGE, 'stream');
  for (const [from, to] of [
    [a, 'b'],
    [b, 'a'],
  ] as const) {
    const receipt = await from.migrate('vm', { to, maxDowntimeMs: 1_000 }, () => {});
    assert.deepEqual([receipt.verified, receipt.comparedPages], [true, 16 * PAGES]);
    assert.doesNotMatch(receipt.memoryReason ?? '', /started over/);
    // On the way back, this shows that the random data had reached QEMU's memory.
    assert.ok(receipt.rawBytes > 16 * 2 ** 20);
    await countsOn(watch, 10);
  }

  // The limit keeps the migration in its first round until it has started over.
  await a.setMaxBandwidth('b', 100_000);
  let sentBytes = 0;
  const moving = a.migrate('vm', { to: 'b', maxDowntimeMs: 1_000 }, ({ wireBytes }) => {
    sentBytes = wireBytes;
  });
  moving.catch(() => {});
  await until(() => sentBytes > 0, 'pages go');
  const [first] = processesOf(cluster, 1);
  await a.setLinkMode('b', 'internet');
  await until(() => processesOf(cluster, 1).some((pid) => pid !== first), 'a new QEMU waits');
  await a.setMaxBandwidth('b', 0);
  const receipt = await moving;
  assert.match(receipt.memoryReason ?? '', /the copy started over, because the link compresses$/);
  assert.equal(receipt.verified, true);
  assert.ok(receipt.compressedPages + receipt.deltaPages + receipt.duplicatePages > 0);
  await countsOn(watch, 10);
}

test('a large VM passes unparsed and is verified, and starts over if the link begins to compress', () =>
  withHosts(thereAndBack));
