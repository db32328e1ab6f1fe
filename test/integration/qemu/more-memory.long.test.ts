/** VMs with much memory beside their base RAM: a video card, or a memory module. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { OPERATORS_MONITOR, tell } from '../operator.ts';
import {
  countsOn,
  directory,
  drawingOn,
  GUEST,
  operatorsDir,
  PAGES,
  start,
  withHosts,
} from './hosts.ts';

test('an emulated VM with more video memory than RAM would crash QEMU, so it takes the direct path only while paused', () =>
  withHosts(async (hosts) => {
    const [source = '', destination = ''] = hosts.cluster.dataDirs;
    await start(hosts, [...drawingOn('VGA,vgamem_mb=128'), ...OPERATORS_MONITOR]);
    const migrate = () => hosts.a.migrate('vm', { to: 'b' }, () => {});
    await assert.rejects(hosts.a.checkMove('vm', { to: 'b' }), /crashes .*vga.vram" is larger/);
    await assert.rejects(migrate(), /crashes .*vga.vram" is larger/);
    await tell(source, 'stop');
    const { memory, verified } = await migrate();
    assert.deepEqual({ memory, verified }, { memory: 'direct', verified: true });
    await tell(destination, 'cont');
    await countsOn(hosts.watch, 2);
  }));

for (const [dataPath, card] of [
  ['direct', 'VGA'],
  ['stream', 'VGA,vgamem_mb=8'],
] as const) {
  test(`an emulated VM loses no write to its video memory on the ${dataPath} path, or with post-copy allowed`, () =>
    withHosts(async (hosts) => {
      await start(hosts, drawingOn(card), dataPath);
      // QEMU misses writes only after its first pass.
      await hosts.a.setMaxBandwidth('b', 4e6);
      await hosts.b.setMaxBandwidth('a', 4e6);
      const { memory } = await hosts.a.migrate('vm', { to: 'b' }, () => {});
      assert.equal(memory, dataPath);
      await countsOn(hosts.watch, 20);
      await hosts.b.migrate(
        'vm',
        { to: 'a', allowPostcopy: true, maxDowntimeMs: 30_000 },
        () => {},
      );
      await countsOn(hosts.watch, 20);
    }));
}

const EXPANDABLE = GUEST.map((arg) => (arg === '64M' ? '64M,slots=2,maxmem=1G' : arg));

/** A DIMM that begins with data, so that pages in the wrong place would differ. */
function filledDimm(id: string, size: string, address: string): readonly string[] {
  const file = join(directory, id);
  writeFileSync(file, randomBytes(2 ** 20));
  return [
    ...['-object', `memory-backend-ram,id=${id},size=${size}`],
    ...['-device', `pc-dimm,memdev=${id},addr=${address}`],
    ...['-device', `loader,file=${file},addr=${address},force-raw=on`],
  ];
}

test("DIMMs are compared in QEMU's stream, parsed or not, even if one has the size of the base memory", () =>
  withHosts(async (hosts) => {
    const dimms = [
      ...filledDimm('small', '32M', '0x100000000'),
      ...filledDimm('same', '64M', '0x110000000'),
    ];
    await start(hosts, [...EXPANDABLE, ...dimms], 'stream');
    for (const [from, to, allowPostcopy] of [
      [hosts.a, 'b', false],
      [hosts.b, 'a', true],
    ] as const) {
      const options = { to, allowPostcopy, maxDowntimeMs: 30_000 };
      const { verified, comparedPages, rawBytes } = await from.migrate('vm', options, () => {});
      assert.deepEqual([verified, comparedPages], [allowPostcopy ? null : true, 2.5 * PAGES]);
      assert.ok(rawBytes > 2 * 2 ** 20, 'the DIMMs held their data');
      await countsOn(hosts.watch, 2);
    }
  }));

test("an emulated VM with virtio-mem takes dwcp's pipeline, which finds missed writes", () =>
  withHosts(
    async (hosts) => {
      const backend = ['-object', 'memory-backend-ram,id=more,size=64M'];
      await start(
        hosts,
        [...EXPANDABLE, ...backend, '-device', 'virtio-mem-pci,memdev=more,requested-size=4M'],
        'stream',
      );
      const receipt = await hosts.a.migrate('vm', { to: 'b', maxDowntimeMs: 30_000 }, () => {});
      assert.deepEqual([receipt.verified, receipt.comparedPages], [true, PAGES]);
      assert.ok(receipt.zeroPages > 0, 'dwcp sent the pages');
      await countsOn(hosts.watch, 2);
    },
    'datacenter',
    2000,
    'off',
  ));

test('an emulated VM whose later memory backend is the larger would crash QEMU, so it migrates only while paused', () =>
  withHosts(async (hosts) => {
    const dimm = filledDimm('large', '256M', '0x100000000');
    await start(hosts, [...EXPANDABLE, ...OPERATORS_MONITOR, ...dimm], 'stream');
    const migrate = () => hosts.a.migrate('vm', { to: 'b', allowPostcopy: true }, () => {});
    await assert.rejects(hosts.a.checkMove('vm', { to: 'b' }), /crashes .* "large" is larger/);
    await assert.rejects(migrate(), /crashes .* "large" is larger/);
    await countsOn(hosts.watch, 2);
    await tell(operatorsDir(hosts.cluster), 'stop', {});
    const { verified, comparedPages } = await migrate();
    assert.deepEqual([verified, comparedPages], [null, 5 * PAGES]);
  }));
