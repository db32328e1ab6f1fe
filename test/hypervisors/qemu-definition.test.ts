import assert from 'node:assert/strict';
import { test } from 'node:test';
import { withCurrentDriveMedia } from '../../src/hypervisors/qemu/launch/drives.ts';
import {
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../src/hypervisors/vmm/command-line.ts';
import { differenceBetween } from '../../src/hypervisors/vmm/definition.ts';
import {
  definitionSchema,
  type LiveVmDefinition,
  type MediumDefinition,
} from '../../src/ports/vmm/definition.ts';

const medium = (file: string, more: Partial<MediumDefinition> = {}): MediumDefinition => ({
  file,
  format: 'raw',
  isReadOnly: false,
  sizeBytes: 4096,
  backingFiles: [],
  nodeName: '#block1',
  isDirect: false,
  ...more,
});

const VM: LiveVmDefinition = {
  machine: 'pc-q35-10.0',
  cpuModel: 'qemu64-x86_64-cpu',
  cpuCount: 1,
  memoryBytes: 2 ** 27,
  devices: [{ path: '/machine/peripheral/net1', type: 'virtio-net-pci' }],
  drives: [],
};

test('a QEMU command line survives parsing and formatting, including escaped commas and JSON values', () => {
  const args = ['-S', '-machine', 'q35', '-drive', 'file=a,,b=c,format=raw', '-append', 'a b=c'];
  assert.deepEqual(writeCommandLine(readCommandLine(args)), args);
  assert.deepEqual(writeCommandLine(readCommandLine(['--usb', 'disk.img'])), [
    ...['-usb', '-hda', 'disk.img'],
  ]);
  const settings = OptionSettings.read('file=a,,b=c,format=raw', 'file');
  assert.equal(settings.get('file'), 'a,b=c');
  assert.equal(String(settings.with({ format: null })), 'file=a,,b=c');
  const json = OptionSettings.read('{"driver":"scsi-hd","lun":1,"drive":"d"}', 'driver');
  assert.equal(json.get('lun'), '1');
  assert.equal(String(json.with({ drive: 'e' })), '{"driver":"scsi-hd","lun":1,"drive":"e"}');
});

test('a drive without an id on the command line is matched by the name that QEMU generates for it', () => {
  const drive = (name: string, file: string | null): LiveVmDefinition['drives'][number] => ({
    name,
    device: null,
    isRemovable: false,
    medium: file === null ? null : medium(file),
  });
  const now = (
    args: string,
    machine: string,
    ...drives: readonly LiveVmDefinition['drives'][number][]
  ) => {
    const vm = { ...VM, machine, drives };
    return writeCommandLine(
      withCurrentDriveMedia(readCommandLine(args.split(' ')), vm, '/vm'),
    ).join(' ');
  };
  const changed = '-drive index=0,media=disk,file=/vm/over.qcow2,format=raw';
  const args = '-hda a.raw -drive file=/vm/b.raw,cache=none -cdrom /vm/c.iso';
  const onQ35 = [drive('ide0-hd0', '/vm/over.qcow2'), drive('ide1-hd0', '/vm/b.raw')];
  assert.equal(
    now(args, 'pc-q35-10.0', ...onQ35, drive('ide2-cd0', null)),
    `${changed} -drive file=/vm/b.raw,cache=none -drive index=2,media=cdrom`,
  );
  const onPc = [drive('ide0-hd0', '/vm/over.qcow2'), drive('ide0-hd1', '/vm/new.raw')];
  assert.equal(
    now(args, 'pc-i440fx-10.0', ...onPc, drive('ide1-cd0', '/vm/c.iso')),
    `${changed} -drive cache=none,file=/vm/new.raw,format=raw -cdrom /vm/c.iso`,
  );
  // A default drive that somebody put a disc into, and a disk that was unplugged.
  assert.equal(
    now('-drive file=/vm/v.raw,if=virtio', 'pc-q35-10.0', drive('ide2-cd0', '/vm/d.iso')),
    '-drive if=ide,bus=2,unit=0,media=cdrom,file=/vm/d.iso,format=raw',
  );
});

test('comparing two VM definitions describes the first difference, and ignores generated names and unused drives', () => {
  assert.equal(differenceBetween(VM, VM), null);
  const disk = { name: 'd0', device: '/machine/peripheral/disk', isRemovable: false };
  const withDisk = { ...VM, drives: [{ ...disk, medium: medium('/a.raw') }] };
  const after = {
    ...VM,
    drives: [{ ...disk, medium: medium('/b.raw', { backingFiles: ['/a.raw'] }) }],
  };
  assert.match(
    differenceBetween(after, withDisk) ?? '',
    /^drive d0 is \/b\.raw over \/a\.raw, raw, .* at the source and \/a\.raw,/,
  );
  assert.match(differenceBetween(withDisk, VM) ?? '', /^drive d0 .*is missing at the destination$/);
  assert.match(
    differenceBetween({ ...VM, devices: [] }, VM) ?? '',
    /^device net1 .*not at the source$/,
  );
  assert.match(
    differenceBetween({ ...VM, cpuModel: 'host-cpu' }, VM) ?? '',
    /^the CPU model is host-cpu/,
  );
  // QEMU 7.2 creates a default SD card drive, and newer versions do not.
  const unused = { name: 'sd0', device: null, isRemovable: true, medium: null };
  assert.equal(differenceBetween({ ...VM, drives: [unused] }, VM), null);
  // Node names that QEMU generates are ignored.
  const renamed = { ...VM, drives: [{ ...disk, medium: medium('/a.raw', { nodeName: 'x' }) }] };
  assert.equal(differenceBetween(withDisk, renamed), null);
});

test('a VM definition from a peer is validated, and a malformed one is rejected', () => {
  assert.deepEqual(definitionSchema.parse(JSON.parse(JSON.stringify(VM))), VM);
  for (const bad of [
    undefined,
    null,
    [],
    {},
    { ...VM, drives: [{}] },
    { ...VM, devices: 'none' },
  ]) {
    assert.equal(definitionSchema.safeParse(bad).success, false);
  }
});
