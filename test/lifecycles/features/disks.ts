/** Further drives, which the guest leaves alone, so that their content is known. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { makeEncrypted, PASSPHRASE } from '../../disks/encrypted-image.ts';
import { asGuest, contentOf, MIB, makeQcow2 } from '../../disks/images.ts';
import type { Equipment, Feature, StartedVm, Vm } from './feature.ts';

const SIZE_BYTES = MIB;
const WRITTEN_BYTES = 2 ** 16;
const WRITTEN = 0x55;
const LIMITS = { bps: 0, bps_rd: 7_000_000, bps_wr: 0, iops: 300, iops_rd: 0, iops_wr: 0 };

interface Medium extends Readonly<Record<string, unknown>> {
  readonly 'dirty-bitmaps'?: readonly { readonly name?: string; readonly count: number }[];
}

const limits: Feature = {
  name: 'I/O limits',
  equip: (vm) => sharedDrive('limited', vm.hosts.image(`${vm.name}.limited`), 'format=raw'),
  tune: ({ qmp }) => qmp.ask('block_set_io_throttle', { device: 'limited', ...LIMITS }),
  check: async (vm) => {
    const medium = await mediumOf(vm, 'limited');
    assert.deepEqual({ ...medium, ...LIMITS }, medium);
  },
};

const bitmap: Feature = {
  name: "a backup tool's bitmap",
  equip: async (vm) => sharedDrive('tracked', await qcow2(vm, 'tracked'), 'format=qcow2'),
  tune: async (vm) => {
    const persistent = vm.seed % 8 < 4;
    await vm.qmp.ask('block-dirty-bitmap-add', { node: 'tracked', name: 'nightly', persistent });
    await write(vm, 'tracked');
  },
  check: async (vm) => {
    const bitmaps = (await mediumOf(vm, 'tracked'))['dirty-bitmaps'];
    assert.equal(bitmaps?.find(({ name }) => name === 'nightly')?.count, WRITTEN_BYTES);
  },
};

/** Made once, because that takes seconds. */
let encryptedImage: Promise<Buffer> | undefined;

const luks: Feature = {
  name: 'a LUKS disk',
  equip: async (vm) => {
    const file = vm.hosts.image(`${vm.name}.vault`);
    encryptedImage ??= makeEncrypted(file, 'qcow2').then(() => readFileSync(file));
    writeFileSync(file, await encryptedImage);
    const drive = sharedDrive('vault', file, 'format=qcow2,encrypt.key-secret=key');
    const secret = `secret,id=key,file=${onEveryHost(vm, 'key', PASSPHRASE)}`;
    return { ...drive, args: ['-object', secret, ...drive.args] };
  },
  tune: (vm) => write(vm, 'vault'),
  check: async (vm) => {
    assert.equal((await mediumOf(vm, 'vault'))['encrypted'], true);
    await holds(vm, 'vault', Buffer.alloc(SIZE_BYTES).fill(WRITTEN, 0, WRITTEN_BYTES));
  },
};

const template: Feature = {
  name: 'a shared clone of a template that each host has',
  equip: async (vm) => {
    const base = onEveryHost(vm, 'template', patternOf(vm));
    return sharedDrive('clone', await qcow2(vm, 'clone', base), 'format=qcow2');
  },
  tune: (vm) => write(vm, 'clone'),
  check: (vm) => holds(vm, 'clone', patternOf(vm).fill(WRITTEN, 0, WRITTEN_BYTES)),
};

const cloudInit: Feature = {
  name: 'a cloud-init disc that only its first host has',
  equip: (vm) => {
    writeFileSync(vm.host.machine.file(`${vm.name}.iso`), patternOf(vm));
    const file = `${vm.host.local}/${vm.name}.iso`;
    const drive = `if=ide,index=3,id=cidata,media=cdrom,format=raw,file=${file}`;
    return { args: ['-drive', drive], hasLocalDisk: true };
  },
  check: (vm) => holds(vm, 'cidata', patternOf(vm)),
};

export const DISK_FEATURES: readonly Feature[] = [limits, bitmap, luks, template, cloudInit];

function sharedDrive(id: string, file: string, options: string): Equipment {
  const drive = ['-drive', `if=none,id=${id},file=${file},${options}`];
  const device = ['-device', `virtio-blk-pci,drive=${id},id=${id}`];
  return { args: [...drive, ...device], sharedDisks: [file], devices: [id] };
}

function qcow2({ name, hosts }: Vm, drive: string, base?: string): Promise<string> {
  return makeQcow2(hosts.image(`${name}.${drive}`), SIZE_BYTES, base);
}

/** Gives each host its own copy of a file, and returns the path that they all use. */
function onEveryHost({ name, hosts, host }: Vm, kind: string, content: Buffer | string): string {
  for (const { machine } of hosts.all) writeFileSync(machine.file(`${name}.${kind}`), content);
  return `${host.local}/${name}.${kind}`;
}

function patternOf({ name }: Vm): Buffer {
  return Buffer.alloc(SIZE_BYTES, name);
}

function write({ qmp }: StartedVm, drive: string): Promise<void> {
  return asGuest(qmp, drive, `write -P ${WRITTEN} 0 ${WRITTEN_BYTES}`);
}

async function mediumOf({ qmp }: StartedVm, drive: string): Promise<Medium> {
  const blocks = await qmp.ask<readonly { device: string; inserted?: Medium }[]>('query-block');
  return blocks.find(({ device }) => device === drive)?.inserted ?? assert.fail('no such medium');
}

async function holds(vm: StartedVm, drive: string, content: Buffer): Promise<void> {
  await mediumOf(vm, drive);
  if (!vm.isRunning) return;
  const found = await contentOf(vm.qmp, drive, vm.hosts.image(`${vm.name}.look`));
  assert.ok(found.equals(content), 'its content differs');
}
