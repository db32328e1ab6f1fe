/** The XML of a Linux guest that boots from a kernel on shared storage. */
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { serialPath } from '../../libvirt/cluster/domains.ts';
import { SHARED } from '../../libvirt/cluster/host.ts';
import { uuidElement } from './saved-guest.ts';

export interface LinuxDomain {
  readonly name: string;
  readonly memoryBytes: number;
  /** Files of this machine. */
  readonly kernel: string;
  readonly initrd: string;
  readonly commandLine: string;
  /** Further XML, for `<domain>` and for `<devices>`. */
  readonly more: string;
  readonly devices: string;
}

/** The socket on a host by which the guest's serial port takes input. */
export function consoleSocket(name: string): string {
  return `${serialPath(name)}.socket`;
}

export function linuxDomain(domain: LinuxDomain): string {
  const { name, memoryBytes, commandLine, more, devices } = domain;
  // These are copies, because libvirt changes their owner.
  const copy = (part: 'kernel' | 'initrd'): string => {
    const path = join(SHARED, `${name}.${part}`);
    copyFileSync(domain[part], path);
    return path;
  };
  return `<domain type='qemu'>
  <name>${name}</name>
  ${uuidElement(name)}
  <memory unit='bytes'>${memoryBytes}</memory>
  ${more}
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    <kernel>${copy('kernel')}</kernel>
    <initrd>${copy('initrd')}</initrd>
    <cmdline>console=ttyS0 quiet no_timer_check ${commandLine}</cmdline>
  </os>
  <features><acpi/></features>
  <devices>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
    <serial type='unix'>
      <source mode='bind' path='${consoleSocket(name)}'/>
      <log file='${serialPath(name)}' append='on'/>
    </serial>
    ${devices}
  </devices>
</domain>
`;
}
