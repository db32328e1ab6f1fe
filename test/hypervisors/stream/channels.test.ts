import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { chooseChannelCount, type MultifdFacts } from '../../../src/protocols/libvirt/multifd.ts';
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
      linkPolicy: { kind: 'raw' },
      coreCount: 16,
      ...changes,
    });
  assert.deepEqual(
    [2, 16, 256].map((coreCount) => count({ coreCount })),
    [2, 4, 8],
  );
  assert.equal(count({ linkPolicy: { kind: 'adaptive', wireBytesPerSec: 1.2e9 } }), 4);
  const doubts: readonly Partial<MultifdFacts>[] = [
    { linkPolicy: { kind: 'adaptive', wireBytesPerSec: 120e6 } },
    { linkPolicy: { kind: 'adaptive' } },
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
