/** VMs with much memory beside their base RAM: a video card, or a memory module. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { countsOn, GUEST, PAGES, start, withHosts } from './hosts.ts';

test('a VM with more video memory than RAM takes the direct path', () =>
  withHosts(async (hosts) => {
    await start(hosts, [...GUEST, '-device', 'VGA,romfile=,vgamem_mb=64']);
    const { memory, verified } = await hosts.a.migrate('vm', { to: 'b' }, () => {});
    assert.deepEqual({ memory, verified }, { memory: 'direct', verified: true });
    await countsOn(hosts.watch, 2);
  }));

test('with post-copy allowed, a VM with a large DIMM migrates, but is unverified because only base RAM is compared', () =>
  withHosts(async (hosts) => {
    await start(hosts, [
      ...GUEST.map((arg) => (arg === '64M' ? '64M,slots=1,maxmem=1G' : arg)),
      ...['-object', 'memory-backend-memfd,id=mem1,size=260M,share=on'],
      ...['-device', 'pc-dimm,memdev=mem1'],
    ]);
    const options = {
      to: 'b',
      allowPostcopy: true,
      verify: 'after',
      maxDowntimeMs: 30_000,
    } as const;
    const { memory, verified, comparedPages } = await hosts.a.migrate('vm', options, () => {});
    assert.deepEqual([memory, verified, comparedPages], ['stream', null, PAGES]);
    await countsOn(hosts.watch, 2);
  }));
