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
const RESTARTED = domain('', '', LABEL);

test("neither the default DAC label nor the guest's balloon changes a domain", () => {
  assert.equal(findDomainChange(DESCRIBED, RESTARTED), null);
  const ballooned = DESCRIBED.replace('32768</currentMemory>', '16384</currentMemory>');
  assert.equal(findDomainChange(DESCRIBED, ballooned), null);
});

test('a backing chain that appears is a change', () => {
  const path = '/domain/devices/disk[1]/backingStore';
  assert.equal(findDomainChange(DESCRIBED, domain(CHAIN, END, LABEL)), path);
  assert.equal(findDomainChange(DESCRIBED, domain(END, END, LABEL)), path);
});

test('any other change is found, also after a restart of libvirtd, and named by its path', () => {
  for (const [from, to, path] of [
    ['/cd.iso', '/other.iso', 'devices/disk[2]/source/@file'],
    ['32768</memory>', '65536</memory>', 'memory'],
    ['secret', 'other', 'devices/graphics/@passwd'],
    ['<graphics', '<interface/><graphics', 'devices/interface'],
    ["<graphics type='vnc' passwd='secret'/>", '', 'devices/graphics'],
    ["relabel='yes'", "relabel='no'", 'seclabel'],
  ] as const)
    assert.equal(findDomainChange(DESCRIBED, RESTARTED.replace(from, to)), `/domain/${path}`);
});
