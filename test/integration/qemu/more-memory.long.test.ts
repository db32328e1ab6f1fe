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

test('an emulated VM with a DIMM uses only the route that finds missed writes, and only its base RAM is compared', () =>
  withHosts(
    async (hosts) => {
      const args = [
        ...GUEST.map((arg) => (arg === '64M' ? '64M,slots=1,maxmem=1G' : arg)),
        ...['-object', 'memory-backend-ram,id=mem1,size=260M'],
        ...['-device', 'pc-dimm,memdev=mem1'],
      ];
      await start(hosts, args, 'stream');
      const options = { to: 'b', verify: 'after', maxDowntimeMs: 30_000 } as const;
      const { memory, memoryReason, verified, comparedPages } = await hosts.a.migrate(
        'vm',
        options,
        () => {},
      );
      assert.deepEqual([memory, verified, comparedPages], ['stream', null, PAGES]);
      assert.match(memoryReason ?? '', /no dedicated connection, because this QEMU misses writes/);
      await countsOn(hosts.watch, 2);

      await assert.rejects(
        hosts.b.migrate('vm', { ...options, to: 'a', allowPostcopy: true }, () => {}),
        /misses writes.*memory modules/,
      );
      await countsOn(hosts.watch, 2);
    },
    'datacenter',
    2000,
    'off',
  ));
