import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { withAllowedBases } from '../../../src/hypervisors/libvirt/disks/detected-bases.ts';
import type { GuestDescription } from '../../../src/ports/hypervisor.ts';
import type { XmlElement } from '../../../src/ports/libvirt/xml.ts';
import type { DiskParameters } from '../../../src/ports/vmm/disk-parameters.ts';
import {
  checkDisksBelongToDomain,
  checkNoCheckpointLost,
  refuseLeftBehind,
} from '../../../src/protocols/libvirt/disks/checks.ts';
import { disksOf } from '../../../src/protocols/libvirt/disks/domain-disks.ts';
import { withDestinationImages } from '../../../src/protocols/libvirt/disks/placement.ts';
import { diskFilesOf } from '../../../src/protocols/libvirt/files.ts';
import { parseXml } from '../../../src/protocols/libvirt/xml.ts';
import { OutgoingDisks, type OutgoingTag } from '../../../src/protocols/vmm/disks/outgoing.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { runStepsWithoutClock } from '../../../src/util/steps.ts';
import { copiedDisk } from '../../disks/images.ts';

const BASE = `<backingStore type='file'><source file='/i/base'/><backingStore/></backingStore>`;
const disk = (name: string, more = ''): string =>
  `<disk type='file'><source file='/i/${name}'/><target dev='${name}'/>${more}</disk>`;
const domain = (disks: string, more = ''): XmlElement =>
  parseXml(`<domain><name>vm</name>${more}<devices>${disks}</devices></domain>`);
const VDA = { ...copiedDisk({}), name: 'vda', file: '/i/vda', nodeName: 'node' };
const copying = (changes: Partial<typeof VDA> = {}): DiskParameters => ({
  copied: [{ ...VDA, ...changes }],
  shared: [],
});

describe("a domain's disks", () => {
  it('must be copied or shared if they are writable files', () => {
    const others = `${disk('iso', '<readonly/>')}<disk type='network'><target dev='rbd'/></disk>`;
    refuseLeftBehind(domain(disk('vda') + others), copying());
    assert.throws(
      () => refuseLeftBehind(domain(disk('vda') + disk('vdb')), copying()),
      /"vdb" writes to/,
    );
  });

  it('may include an empty drive, which needs neither copying nor sharing', () => {
    refuseLeftBehind(domain(`<disk type='file' device='floppy'/>`), copying());
  });

  it('are not copied if other VMs share them', () => {
    assert.throws(
      () => refuseLeftBehind(domain(disk('vda', '<shareable/>')), copying()),
      /is shareable/,
    );
  });

  it('are refused for copying if they have a libvirt checkpoint', () => {
    const node = (name: string) => ({
      name: 'node',
      chain: [],
      bitmaps: [{ name, dirtyBytes: 0, isRecording: true }],
    });
    checkNoCheckpointLost(copying(), [node('dwcp-pass-0')]);
    assert.throws(() => checkNoCheckpointLost(copying(), [node('monday')]), /checkpoint "monday"/);
  });

  it('are the only files that a migration source may name', () => {
    const vm = domain(disk('vda', BASE));
    const bases = (file: string) => [{ file, format: 'raw', likeness: '' }];
    checkDisksBelongToDomain(vm, copying({ bases: bases('/i/base') }));
    assert.throws(
      () => checkDisksBelongToDomain(vm, copying({ bases: bases('/i/other') })),
      /not one of/,
    );
    assert.throws(() => checkDisksBelongToDomain(vm, copying({ file: '/i/other' })), /not one of/);
  });

  it('point to their copies at the destination, without the backing files of the originals', () => {
    const vm = domain(disk('vda', BASE) + disk('vdb', BASE));
    const image = {
      sourceFile: '/i/vda',
      file: '/dev/lv',
      format: 'raw',
      isDevice: true,
      limitBytes: null,
      backingFiles: [],
    };
    const placed = withDestinationImages(vm, [image]);
    assert.deepEqual(diskFilesOf(placed), ['/dev/lv', '/i/vdb', '/i/base']);
    assert.equal(disksOf(placed)[0]?.element.attributes['type'], 'block');
    assert.throws(
      () => withDestinationImages(vm, [{ ...image, limitBytes: 512 }]),
      /larger than the disk/,
    );
  });

  it('get their final copy pass after libvirt pauses the VM, and before stop-and-copy is reported as complete', () => {
    const machine = new OutgoingDisks(false, false);
    const named = (effects: readonly object[]) =>
      (effects as Record<string, string>[]).map(
        ({ task, request, type }) => task ?? request ?? type,
      );
    const answer = (tag: OutgoingTag) =>
      named(machine.step({ type: 'answer', tag, outcome: succeeded({}) }));
    machine.step({ type: 'round' });
    for (const tag of ['work', 'work', 'memory', 'work'] as const) answer(tag);
    assert.deepEqual(named(machine.step({ type: 'stopAndCopy' })), [
      'stopDeduplication',
      'stopAndCopy',
    ]);
    assert.deepEqual(
      [answer('memory'), answer('work'), answer('work')],
      [['lastPass'], ['awaitWritten'], ['report']],
    );
  });
});

describe('a backing file that libvirt has detected', () => {
  it('becomes a base of the copy only if the allow list would accept it in the XML', () => {
    const base = (file: string) => ({ file, format: 'qcow2', likeness: '' });
    const disks = copying({ detectedBases: ['/i/base', '/secret/base', '/i/last'].map(base) });
    const judged: string[][] = [];
    const steps = withAllowedBases(
      { launch: { disks } } as unknown as GuestDescription,
      domain(disk('vda') + disk('vdb')),
      (xml, done) => {
        const files = [...diskFilesOf(xml)];
        judged.push(files);
        const isAllowed = files.every((file) => file.startsWith('/i/'));
        done(isAllowed ? succeeded(undefined) : failed(new DwcpError('ERR_DWCP_USAGE', 'no')));
      },
    );
    let bases: readonly string[] = [];
    runStepsWithoutClock(steps, (outcome) => {
      assert.ok(outcome.ok);
      bases = outcome.value.launch.disks.copied
        .flatMap((each) => each.bases)
        .map(({ file }) => file);
    });
    assert.deepEqual(bases, ['/i/base']);
    assert.deepEqual(judged, [
      ['/i/vda', '/i/base', '/i/vdb'],
      ['/i/vda', '/secret/base', '/i/vdb'],
    ]);
  });
});
