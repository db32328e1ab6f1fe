import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { allocatedSharedRamBytes } from '../../../src/hypervisors/vmm/memory.ts';
import { kill } from '../../hypervisors/kill.ts';
import {
  COUNTER,
  countsOn,
  type DataPathName,
  directory,
  GUEST,
  type Hosts,
  MACHINE,
  type Mode,
  NOISY,
  PAGES,
  start,
  startByHand,
  states,
  WAYS,
  withHosts,
} from './hosts.ts';

for (const { dataPath, mode } of WAYS) {
  test(`a QEMU VM migrates there (${dataPath}) and back in ${mode} mode, every page is verified, and its counter never skips`, () =>
    withHosts((hosts) => assertRoundTripMigration(hosts, dataPath, mode), mode));
}

async function assertRoundTripMigration(
  hosts: Hosts,
  dataPath: DataPathName,
  mode: Mode,
): Promise<void> {
  const { a, b, watch } = hosts;
  await start(hosts, GUEST, dataPath);
  for (const [from, to, name, by] of [
    [a, b, 'b', dataPath],
    // The return trip uses the direct path, because dwcp started the QEMU on b.
    [b, a, 'a', 'direct'],
  ] as const) {
    let encodedPages = 0;
    const receipt = await from.migrate('vm', { to: name }, (progress) => {
      encodedPages = progress.compressedPages + progress.deltaPages;
    });
    assert.equal(encodedPages > 0, mode === 'internet', `${encodedPages} pages were encoded`);
    assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
    assert.equal(receipt.verified, true);
    assert.equal(receipt.memory, by, receipt.memoryReason ?? '');
    assert.deepEqual([await states(from), await states(to)], [[], ['running']]);
    await countsOn(watch, 30);
  }
}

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

test('a VM that dirties memory faster than the link can send it is throttled on the direct path', () =>
  withHosts(async ({ a }) => {
    const bios = join(directory, 'scribbler.bin');
    execFileSync('node', ['scripts/guests/counter.mjs', bios, 'scribbler']);
    await a.startGuest('qemu', 'vm', { args: [...GUEST, '-bios', bios] });
    const limits = { maxDowntimeMs: 1, maxDowntimeCeilingMs: 60_000, maxBandwidth: 2 ** 20 };
    // Profile v1 goes straight to the throttle, because it neither compresses nor adds streams.
    const options = { to: 'b', profile: 'v1', throttlePercentMax: 25, ...limits } as const;
    const receipt = await a.migrate('vm', options, () => {});
    assert.deepEqual([receipt.memory, receipt.verified], ['direct', true]);
    assert.ok(receipt.steps.includes('throttle the vCPUs by 25 %'), receipt.steps.join('; '));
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

test('a VM with an undeclared local disk or with RAM that cannot be verified is refused, and keeps running', () =>
  withHosts(async ({ cluster, a, b, watch }) => {
    const disk = join(cluster.local, 'disk.raw');
    execFileSync('truncate', ['-s', '1M', cluster.host('a').file('disk.raw')]);
    const drive = ['-drive', `if=none,id=d0,format=raw,file=${disk}`];
    const device = ['-device', 'virtio-blk-pci,drive=d0'];
    // A single private backend is found by its size, which the video memory has too.
    const ram = ['-object', 'memory-backend-ram,id=mem0,size=64M'];
    const video = ['-device', 'VGA,romfile=,vgamem_mb=64'];
    await a.startGuest('qemu', 'vm', {
      args: [...MACHINE, ...ram, ...video, ...COUNTER, ...drive, ...device],
    });
    await watch.ready();
    const migrate = (verify: 'after' | 'off') =>
      a.migrate('vm', { to: 'b', verify, allowPostcopy: true }, () => {});
    await assert.rejects(migrate('after'), { code: 'ERR_DWCP_UNSUPPORTED' });
    await assert.rejects(migrate('off'), { code: 'ERR_DWCP_LOCAL_DISK' });
    await countsOn(watch, 10);
    assert.deepEqual([await states(a), await states(b)], [['running'], []]);
  }));

test('an agent adopts a running QEMU by its socket, and after kill -9 of that agent it still runs', () =>
  withHosts(async ({ cluster, a, watch }) => {
    const { process, qmpPath } = await startByHand(cluster, GUEST);
    await a.startGuest('qemu', 'vm', { qmpPath });
    await watch.ready();
    await cluster.crash('a');
    await countsOn(watch, 10);
    await cluster.restart('a');
    const [guest] = await a.guests();
    assert.deepEqual([guest?.pid, guest?.state], [process.pid, 'running']);
    await kill(process);
  }));
