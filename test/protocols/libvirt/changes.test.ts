/** The XML is shortened from what libvirt prints on Debian 13, before and after libvirtd restarts. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findDomainChange } from '../../../src/protocols/libvirt/changes.ts';

const END = '<backingStore/>';
const CHAIN = `<backingStore type='file'><format type='raw'/><source file='/base.raw'/>${END}</backingStore>`;
const LABEL = "<seclabel type='dynamic' model='dac' relabel='yes'/>";

const domain = (chain = '', discChain = '', label = ''): string => `<domain type='qemu'>
  <memory unit='KiB'>32768</memory>
  <currentMemory unit='KiB'>32768</currentMemory>
  <devices>
    <disk device='disk'><source file='/web.qcow2'/>${chain}<target dev='hda'/></disk>
    <disk device='cdrom'><source file='/cd.iso'/>${discChain}<target dev='hdc'/></disk>
    <graphics type='vnc' passwd='secret'/>
  </devices>
  ${label}
</domain>`;

const DESCRIBED = domain();
const LIVE = domain(CHAIN.replace("type='file'", "type='file' index='3'"), END, LABEL);
const RESTARTED = domain(CHAIN, END, LABEL);

test('XML differences from a libvirtd restart or from ballooning do not count as changes to a domain', () => {
  assert.equal(findDomainChange(DESCRIBED, RESTARTED, LIVE), null);
  const ballooned = DESCRIBED.replace('32768</currentMemory>', '16384</currentMemory>');
  assert.equal(findDomainChange(DESCRIBED, ballooned, LIVE), null);
});

test("a backing chain that appears in a domain's XML counts as a change, unless the domain already had that chain", () => {
  const path = '/domain/devices/disk[1]/backingStore';
  const afterBlockPull = domain(END, END, LABEL);
  assert.equal(findDomainChange(DESCRIBED, afterBlockPull, LIVE), path);
  assert.equal(findDomainChange(DESCRIBED, RESTARTED.replace('/base', '/other'), LIVE), path);
  assert.equal(findDomainChange(DESCRIBED, RESTARTED, null), path);
});

test("changes to a domain's devices, memory or security label are reported by XML path, even after a libvirtd restart", () => {
  for (const [from, to, path] of [
    ['/cd.iso', '/other.iso', 'devices/disk[2]/source/@file'],
    ['32768</memory>', '65536</memory>', 'memory'],
    ['secret', 'other', 'devices/graphics/@passwd'],
    ['<graphics', '<interface/><graphics', 'devices/interface'],
    ["<graphics type='vnc' passwd='secret'/>", '', 'devices/graphics'],
    ["relabel='yes'", "relabel='no'", 'seclabel'],
  ] as const)
    assert.equal(findDomainChange(DESCRIBED, RESTARTED.replace(from, to), LIVE), `/domain/${path}`);
});
