/** A VM with private RAM, on a network that both hosts trust. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countsOn, type Hosts, LOUD, PAGES, start, withHosts } from './hosts.ts';

const PRIVATE = LOUD.map((arg) =>
  arg.startsWith('memory-backend-memfd') ? 'memory-backend-ram,id=mem0,size=64M' : arg,
);
const PATIENT = { maxDowntimeMs: 5_000 } as const;

async function migrateAround(hosts: Hosts): Promise<void> {
  const { a, b, watch } = hosts;
  await start(hosts, PRIVATE, 'stream');
  // Either host may dial, and memory may be compared before or after the switchover.
  for (const [from, options] of [
    [a, { to: 'b', verify: 'after' }],
    [b, { to: 'a', verify: 'strict' }],
  ] as const) {
    const receipt = await from.migrate('vm', { ...options, ...PATIENT }, () => {});
    assert.match(
      receipt.memoryReason ?? '',
      /not in a shared file.*; over a dedicated connection$/,
    );
    assert.deepEqual([receipt.verified, receipt.comparedPages], [true, PAGES]);
    assert.ok(receipt.wireBytes > 16 * 2 ** 20, 'the bytes that QEMU sent are counted');
    await countsOn(watch, 10);
  }

  const limited = { to: 'b', maxBandwidth: 2 ** 30, ...PATIENT };
  const { memoryReason } = await a.migrate('vm', limited, () => {});
  assert.match(
    memoryReason ?? '',
    /no dedicated connection, because the link has a bandwidth limit$/,
  );

  const shared = await b.migrate('vm', { to: 'a', sharedRam: true, ...PATIENT }, () => {});
  assert.deepEqual([shared.memory, shared.verified], ['stream', true]);
  await countsOn(watch, 10);
  const next = await a.migrate('vm', { to: 'b', ...PATIENT }, () => {});
  assert.deepEqual([next.memory, next.verified], ['direct', true]);
  await countsOn(watch, 10);
}

test("private RAM uses QEMU's own TCP connection unless bandwidth is limited, and is converted to shared RAM on request", () =>
  withHosts(migrateAround, 'datacenter', 2000, 'off'));
