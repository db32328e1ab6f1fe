/** A VM for libvirt: the Linux guest that counts on its serial port and checks its own memory and disk. */
import { execFileSync } from 'node:child_process';
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QemuBinary } from '../../src/ports/qemu/host.ts';
import { checkout } from '../harness.ts';
import type { ImagePlan } from './image.ts';

export interface GuestPlan extends ImagePlan {
  /** Random bytes fill 40 % of the memory. */
  readonly memoryBytes: number;
  /** Writes of 4 KiB each, scattered over `workBytes` of the disk. */
  readonly writesPerSec: number;
}

const MIB = 2 ** 20;
export const VM = 'vm1';
export const SMALL_GUEST: GuestPlan = {
  memoryBytes: 128 * MIB,
  diskBytes: 64 * MIB,
  usedBytes: 24 * MIB,
  workBytes: 4 * MIB,
  writesPerSec: 50,
};

/** Writes the domain XML for `virsh create`, and returns its path. */
export function defineGuest(folder: string, plan: GuestPlan): string {
  const { kernel, initrd } = script<{ kernel: string; initrd: string }>('guests/linux.mjs', 'disk');
  const work = `dwcp.disk=${plan.workBytes} dwcp.disk-dirty=${plan.writesPerSec * 4096}`;
  const file = join(folder, `${VM}.xml`);
  writeFileSync(
    file,
    `<domain type='qemu'>
  <name>${VM}</name>
  <memory unit='bytes'>${plan.memoryBytes}</memory>
  <vcpu>1</vcpu>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    <kernel>${kernel}</kernel>
    <initrd>${initrd}</initrd>
    <cmdline>console=ttyS0 panic=-1 quiet dwcp.fill=40 dwcp.dirty=262144 ${work}</cmdline>
  </os>
  <features><acpi/></features>
  <devices>
    <emulator>${emulator(folder)}</emulator>
    <disk type='file' device='disk'>
      <driver name='qemu' type='raw' discard='unmap'/>
      <source file='/var/lib/libvirt/${VM}.raw'/>
      <target dev='vda' bus='virtio'/>
    </disk>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
    <serial type='file'><source path='/var/log/libvirt/${VM}.serial' append='on'/></serial>
  </devices>
</domain>
`,
  );
  return file;
}

/**
 * Writes a wrapper script: libvirt runs the emulator without extra arguments, but a downloaded QEMU
 * needs some to find its ROMs.
 */
function emulator(folder: string): string {
  const { binary, args = [], env = {} } = script<QemuBinary>('qemu.mjs');
  const file = join(folder, 'qemu-system-x86_64');
  const variables = Object.entries(env).map(([key, value]) => `export ${key}='${value}'`);
  writeFileSync(
    file,
    ['#!/bin/sh', ...variables, `exec '${binary}' ${args.join(' ')} "$@"`, ''].join('\n'),
  );
  chmodSync(file, 0o755);
  return file;
}

function script<T>(path: string, ...args: readonly string[]): T {
  const file = join(checkout, 'scripts', path);
  return JSON.parse(execFileSync(process.execPath, [file, ...args], { encoding: 'utf8' })) as T;
}
