import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import {
  chooseChannelCount,
  isFastEnoughForChannels,
  type MultifdFacts,
} from '../../../src/protocols/libvirt/multifd.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { cancelOverStalledLink, migrateOverChannels } from './channels.ts';

const qemu = JSON.parse(
  execFileSync('node', ['scripts/qemu.mjs'], { encoding: 'utf8', timeout: 300_000 }),
) as QemuBinary;

test('the pages of several channels, and a dirty bitmap, reach a QEMU that has no channels', (t) =>
  migrateOverChannels(t, qemu, { hasBitmap: true }));

test('zero pages beside the channels fail the migration, because their order is unknown', (t) =>
  assert.rejects(
    migrateOverChannels(t, qemu, { parameters: { 'zero-page-detection': 'legacy' } }),
    /a page came beside the multifd channels/,
  ));

test('a cancel ends a migration whose channels are full', (t) => cancelOverStalledLink(t, qemu));

test('a stock domain gets more channels on a larger host, and none in case of doubt', () => {
  const domain = (inside = '', arch = 'x86_64') =>
    parseXml(`<domain><os><type arch="${arch}">hvm</type></os>${inside}</domain>`);
  const settings = { 'zero-page-detection': 'multifd', 'multifd-compression': 'none' };
  const count = (changes: Partial<MultifdFacts>): number =>
    chooseChannelCount({
      domain: domain('<seclabel type="dynamic" model="apparmor"/>'),
      version: { qemu: { major: 10 } },
      settings,
      coreCount: 16,
      ...changes,
    });
  assert.deepEqual(
    [2, 16, 256].map((coreCount) => count({ coreCount })),
    [2, 4, 8],
  );
  const doubts: readonly Partial<MultifdFacts>[] = [
    { version: { qemu: { major: 12 } } },
    { version: {} },
    { settings: { 'multifd-compression': 'none' } },
    { settings: { ...settings, 'zero-page-detection': 'legacy' } },
    { settings: { ...settings, 'multifd-compression': 'zstd' } },
    { domain: domain('<seclabel type="dynamic" model="selinux"/>') },
    { domain: domain('<devices><hostdev/></devices>') },
    { domain: domain('<devices><interface type="hostdev"/></devices>') },
    { domain: domain('<qemu:commandline/>') },
    { domain: domain('', 'aarch64') },
  ];
  for (const doubt of doubts) assert.equal(count(doubt), 0, JSON.stringify(doubt));
});

test('only a link that is known to be fast, and has no low bandwidth limit, gets channels', () => {
  assert.ok(isFastEnoughForChannels({ kind: 'raw' }, 0));
  assert.ok(isFastEnoughForChannels({ kind: 'adaptive', wireBytesPerSec: 1.2e9 }, 2e9));
  assert.ok(!isFastEnoughForChannels({ kind: 'adaptive', wireBytesPerSec: 120e6 }, 0));
  assert.ok(!isFastEnoughForChannels({ kind: 'adaptive' }, 0));
  assert.ok(!isFastEnoughForChannels({ kind: 'raw' }, 2 ** 19));
});
