/**
 * The lab's guests. Both print `tick N` on their serial port, check their own memory and disk, and
 * print `BAD ...` for a fault. The firmware guest starts at once and costs almost nothing.
 */
import { copyFileSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runScript } from '../../../src/lab/linux-guest.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { type LabHost, LOCAL_IMAGES, SHARED } from './host.ts';

const MIB = 2 ** 20;
const TICKS_PER_SEC = 50;

export interface DiskPlan {
  readonly on: 'shared' | 'local';
  /** Default: raw. An image that already exists at `imageOf` is used as it is. */
  readonly format?: 'raw' | 'qcow2';
  /** Default: 16 MiB. */
  readonly sizeBytes?: number;
  /** The part at the start that the guest rewrites and checks. Default: 1 MiB. */
  readonly workBytes?: number;
  /** Writes of 4 KiB by Linux. The firmware guest writes one sector per tick. */
  readonly writesPerSec?: number;
}

export interface DomainPlan {
  readonly name: string;
  /** Default: firmware. Linux takes several processor seconds to boot. */
  readonly system?: 'firmware' | 'linux';
  /** Default: 16 MiB for firmware, 128 MiB for Linux, 256 MiB with UEFI. */
  readonly memoryBytes?: number;
  readonly fillPercent?: number;
  readonly dirtyBytesPerSec?: number;
  readonly sharedRam?: 'file' | 'memfd';
  readonly disk?: DiskPlan;
  /** The firmware guest obeys the power button, and checks its disk across boots. */
  readonly rebootable?: boolean;
  /** Adds a network card on `br0`. Linux answers pings at this address. */
  readonly address?: string;
  readonly tpm?: boolean;
  /** Only for Linux. */
  readonly uefi?: boolean;
  /** Further XML, for `<domain>` and for `<devices>`. */
  readonly more?: string;
  readonly devices?: string;
}

export function imageOf({ name, disk }: DomainPlan): string {
  return join(disk?.on === 'shared' ? SHARED : LOCAL_IMAGES, `${name}.${disk?.format ?? 'raw'}`);
}

export const serialPath = (name: string): string => `/var/log/libvirt/qemu/${name}.serial`;
export const serialFile = (host: LabHost, name: string): string => host.file(serialPath(name));

/** All that the guest has printed on this host. */
export function serialOutput(host: LabHost, name: string): string {
  const file = serialFile(host, name);
  return existsSync(file) ? readFileSync(file, 'latin1') : '';
}

/** Makes the domain's disk, and its boot files in `shared`, and returns its XML. */
export async function buildDomain(
  host: LabHost,
  shared: string,
  plan: DomainPlan,
): Promise<string> {
  const { name, system = 'firmware', sharedRam, address } = plan;
  const isLinux = system === 'linux';
  const { memoryBytes = (isLinux ? (plan.uefi ? 256 : 128) : 16) * MIB } = plan;
  const boot = await (isLinux ? linux : firmware)(shared, plan, memoryBytes);
  const backing = `<memoryBacking><source type='${sharedRam}'/><access mode='shared'/></memoryBacking>`;
  const nic = `<interface type='bridge'><source bridge='br0'/><model type='virtio'/><driver name='qemu'/><rom enabled='no'/></interface>`;
  const tpm = `<tpm model='tpm-tis'><backend type='emulator' version='2.0'/></tpm>`;
  return `<domain type='qemu'>
  <name>${name}</name>
  <memory unit='bytes'>${memoryBytes}</memory>
  ${sharedRam === undefined ? '' : backing}${plan.more ?? ''}
  <os><type arch='x86_64' machine='${isLinux ? 'q35' : 'pc'}'>hvm</type>${boot}</os>
  <features><acpi/></features>
  <devices>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
    <serial type='file'><source path='${serialPath(name)}' append='on'/></serial>
    ${plan.disk === undefined ? '' : await disk(host, imageOf(plan), plan.disk, isLinux)}
    ${address === undefined ? '' : nic}${plan.tpm ? tpm : ''}${plan.devices ?? ''}
  </devices>
</domain>
`;
}

async function firmware(shared: string, plan: DomainPlan, memoryBytes: number): Promise<string> {
  return `<loader type='rom'>${await buildFirmware(shared, plan, memoryBytes)}</loader>`;
}

/** Assembles the firmware guest in `shared`, and returns the path of its image. */
export async function buildFirmware(
  shared: string,
  plan: DomainPlan,
  memoryBytes: number,
): Promise<string> {
  const { fillPercent = 50, dirtyBytesPerSec = MIB, disk } = plan;
  const pages = Math.floor(Math.min((memoryBytes * fillPercent) / 100, 2000 * MIB) / PAGE_BYTES);
  const symbols = {
    PAGES: pages,
    PAGES_PER_TICK: Math.min(pages, Math.ceil(dirtyBytesPerSec / PAGE_BYTES / TICKS_PER_SEC)),
    TICKS_PER_SEC,
    NO_KVMCLOCK: 1,
    ...(disk === undefined ? {} : { DISK_BLOCKS: (disk.workBytes ?? MIB) / PAGE_BYTES }),
    ...(plan.rebootable ? { REBOOTABLE: 1 } : {}),
  };
  const image = join(shared, `${plan.name}.rom`);
  const definitions = Object.entries(symbols).map(([key, value]) => `${key}=${value}`);
  await runScript('guests/counter.mjs', image, 'rewriter', ...definitions);
  return image;
}

async function linux(shared: string, plan: DomainPlan): Promise<string> {
  const { fillPercent = 20, dirtyBytesPerSec = 256 * 1024, disk, address, uefi } = plan;
  const built = JSON.parse(await runScript('guests/linux.mjs', 'domain'));
  const { kernel, initrd } = built as { readonly kernel: string; readonly initrd: string };
  // These are copies, because libvirt changes their owner.
  const copy = (path: string, ending: string): string => {
    const target = join(shared, `${plan.name}.${ending}`);
    copyFileSync(path, target);
    return target;
  };
  const workload = [
    `dwcp.fill=${fillPercent} dwcp.dirty=${dirtyBytesPerSec}`,
    disk && `dwcp.disk=${disk.workBytes ?? MIB}`,
    disk && `dwcp.disk-dirty=${(disk.writesPerSec ?? 50) * PAGE_BYTES}`,
    address && `dwcp.ip=${address}`,
  ];
  const ovmf = `<loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE_4M.fd</loader>
    <nvram template='/usr/share/OVMF/OVMF_VARS_4M.fd'/>`;
  // The unpacked kernel boots in half the time, but UEFI cannot load it.
  return `${uefi ? ovmf : ''}
    <kernel>${copy(uefi ? kernel.replace('/vmlinux-', '/vmlinuz-') : kernel, 'kernel')}</kernel>
    <initrd>${copy(initrd, 'initrd')}</initrd>
    <cmdline>console=ttyS0 panic=-1 quiet no_timer_check ${workload.filter(Boolean).join(' ')}</cmdline>`;
}

function hasDynamicOwnership(host: LabHost): boolean {
  const settings = readFileSync(host.file('/etc/libvirt/qemu.conf'), 'utf8');
  return !/^dynamic_ownership\s*=\s*0/m.test(settings);
}

async function disk(
  host: LabHost,
  image: string,
  plan: DiskPlan,
  isLinux: boolean,
): Promise<string> {
  const { format = 'raw', sizeBytes = 16 * MIB } = plan;
  if (!existsSync(host.file(image))) {
    await host.run('qemu-img', 'create', '-f', format, image, `${sizeBytes}`);
    // With dynamic_ownership = 0, libvirt does not give the image to QEMU's user.
    if (!hasDynamicOwnership(host)) await host.run('chown', 'libvirt-qemu:', image);
  }
  return `<disk type='file' device='disk'>
      <driver name='qemu' type='${format}' discard='unmap'/>
      <source file='${image}'/>
      <target ${isLinux ? `dev='vda' bus='virtio'` : `dev='hda' bus='ide'`}/>
    </disk>`;
}
