/** How the migration of a real QEMU adapts to its guest, its link and the feature flags. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { allocatedSharedRamBytes } from '../../../src/hypervisors/vmm/memory.ts';
import {
  COUNTER,
  countsOn,
  directory,
  GUEST,
  MACHINE,
  NOISY,
  PAGES,
  start,
  states,
  withHosts,
} from './hosts.ts';

test('RAM that the guest never touched is not allocated at the destination, but is still verified', () =>
  withHosts(async (hosts) => {
    await start(
      hosts,
      NOISY.map((arg) => arg.replace(/64M(?=,|$)/, '1G')),
    );
    const receipt = await hosts.a.migrate('vm', { to: 'b' }, () => {});
    assert.deepEqual([receipt.comparedPages, receipt.differentPages], [16 * PAGES, 0]);
    assert.ok(receipt.zeroPages > 15 * PAGES, `${receipt.zeroPages} pages of zeros`);
    const filled = allocatedSharedRamBytes((await hosts.b.guests())[0]?.pid ?? 0);
    assert.ok(filled >= 2 ** 20 && filled < 2 ** 25, `${filled} bytes are filled`);
    await countsOn(hosts.watch, 10);
  }));

test('a VM that dirties memory faster than the link can send it is throttled on both data paths', () =>
  withHosts(async ({ a }) => {
    const bios = join(directory, 'scribbler.bin');
    execFileSync('node', ['scripts/guests/counter.mjs', bios, 'scribbler']);
    const unshared = [...MACHINE, '-object', 'memory-backend-ram,id=mem0,size=64M'];
    const limits = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 60_000, maxBandwidth: 2 ** 20 };
    // Profile v1 goes straight to the throttle, because it neither compresses nor adds streams.
    const options = { to: 'b', profile: 'v1', throttlePercentMax: 25, ...limits } as const;
    for (const [memory, args] of [
      ['direct', GUEST],
      ['stream', unshared],
    ] as const) {
      await a.startGuest('qemu', memory, { args: [...args, '-bios', bios] });
      const receipt = await a.migrate(memory, options, () => {});
      assert.deepEqual(
        [receipt.memory, receipt.verified, receipt.throttledPercent],
        [memory, true, 25],
      );
    }
  }));

test("with the direct-memory and encoding-v3 feature flags off, a VM migrates through QEMU's migration stream", () =>
  withHosts(async (hosts) => {
    await start(hosts, GUEST);
    for (const flag of ['direct-memory', 'encoding-v3'] as const) {
      await hosts.a.rollout({ type: 'start', flag });
      await hosts.a.rollout({ type: 'abort', flag });
    }
    const receipt = await hosts.a.migrate('vm', { to: 'b' }, () => {});
    assert.deepEqual([receipt.memory, receipt.verified], ['stream', true]);
    assert.match(receipt.memoryReason ?? '', /direct-memory/);
  }));

test("RAM sent in QEMU's unmodified stream is compared before the resume if the downtime limit allows, else afterwards", () =>
  withHosts(async (hosts) => {
    const unshared = ['-object', 'memory-backend-ram,id=mem0,size=64M'];
    await start(hosts, [...MACHINE, ...unshared, ...COUNTER]);
    for (const [from, to, maxDowntimeMs, isBefore] of [
      [hosts.a, 'b', 5_000, true],
      [hosts.b, 'a', 250, false],
    ] as const) {
      const reports: string[] = [];
      // With post-copy allowed, the stream is not parsed.
      const options = { to, maxDowntimeMs, allowPostcopy: true };
      const receipt = await from.migrate('vm', options, (now) => reports.push(now.reason));
      assert.deepEqual([receipt.memory, receipt.verified], ['stream', null]);
      assert.match(receipt.unverifiedReason ?? '', /^all pages arrived equal.*not parsed$/);
      assert.equal(reports.includes('verifying memory before the VM resumes'), isBefore);
      await countsOn(hosts.watch, 10);
    }
  }));

test('over a slow link, a pre-copy round waits for its pages to arrive, so the migration converges', () =>
  withHosts(async ({ a, b, watch }) => {
    await a.startGuest('qemu', 'vm', { args: NOISY });
    await watch.ready();
    const receipt = await a.migrate('vm', { to: 'b', maxBandwidth: 500_000 }, () => {});
    assert.equal(receipt.verified, true);
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  }, 'internet'));
