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
  // Memory may be compared before or after the switchover.
  for (const [from, options] of [
    [a, { to: 'b', verify: 'after' }],
    [b, { to: 'a', verify: 'strict' }],
  ] as const) {
    const receipt = await from.migrate('vm', { ...options, ...PATIENT }, () => {});
    assert.match(receipt.memoryReason ?? '', /not in a shared file/);
    assert.deepEqual([receipt.verified, receipt.comparedPages], [true, PAGES]);
    await countsOn(watch, 10);
  }

  const shared = await a.migrate('vm', { to: 'b', sharedRam: true, ...PATIENT }, () => {});
  assert.deepEqual([shared.memory, shared.verified], ['stream', true]);
  await countsOn(watch, 10);
  const next = await b.migrate('vm', { to: 'a', ...PATIENT }, () => {});
  assert.deepEqual([next.memory, next.verified], ['direct', true]);
  await countsOn(watch, 10);
}

test('private RAM migrates over an unencrypted link, and is converted to shared RAM on request', () =>
  withHosts(migrateAround, 'datacenter', 2000, 'off'));
