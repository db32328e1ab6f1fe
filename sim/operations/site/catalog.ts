/** The VM definitions of the simulated site, and how each maps to a simulated process. */
import { NO_RULES, type VmRules } from '../../../src/ports/placement.ts';
import type { VmSpec } from '../../../src/ports/vms.ts';
import { SimRamFile } from '../../hypervisor/direct/ram-file.ts';
import type { SimImage } from '../../hypervisor/disk/image.ts';
import { SHARED_VOLUME } from '../../hypervisor/disk/storage.ts';
import type { GuestSpec } from '../../hypervisor/host-guests.ts';
import type { DomainShape } from '../../hypervisor/libvirt/definition.ts';
import type { SimHost } from '../../world/world.ts';
import type { Feature } from '../features.ts';

type QemuSpec = Extract<VmSpec, { readonly kind: 'qemu' }>;

export interface CatalogVm {
  readonly name: string;
  readonly spec: VmSpec;
  readonly rules: VmRules;
  /** Set for a domain of libvirt. `spec` then only describes its QEMU. */
  readonly domain?: DomainShape;
}

export const DISK_PAGES = 8;
/** Far smaller than the memory size in any definition, so that a migration takes few events. */
const MEMORY_PAGES = 24;
export const SHARED_RAM: readonly string[] = [
  '-object',
  'memory-backend-memfd,id=ram0,size=1M,share=on',
];

export function catalogOf(features: ReadonlySet<Feature>): readonly CatalogVm[] {
  const ruled = (rules: Partial<VmRules>): VmRules =>
    features.has('rules') ? { ...NO_RULES, ...rules } : NO_RULES;
  const args = ['-m', '1M', ...(features.has('sharedRam') ? SHARED_RAM : [])];
  const diskless: QemuSpec = { kind: 'qemu', args, sharedDisks: [], localDisks: [] };
  const onDisk = (name: string, directory: string): CatalogVm => {
    const image = { path: `${directory}${name}.raw`, format: 'raw' } as const;
    return { name, spec: withDisk(diskless, image, directory === SHARED_VOLUME), rules: NO_RULES };
  };
  const vms: CatalogVm[] = [
    { name: 'web', spec: memorySpec(0), rules: NO_RULES },
    features.has('sharedDisk')
      ? onDisk('db', SHARED_VOLUME)
      : { name: 'cache', spec: diskless, rules: ruled({ isPinned: true }) },
  ];
  if (features.has('protection') && features.has('secondSharedDisk'))
    vms.push(onDisk('wiki', SHARED_VOLUME));
  if (features.has('localDisk')) vms.push(onDisk('files', '/images/'));
  if (features.has('rules')) {
    vms.push({ name: 'mail', spec: memorySpec(0), rules: ruled({ requires: { rack: ['even'] } }) });
  }
  return features.has('domains') ? vms.map(asDomain) : vms;
}

function asDomain(vm: CatalogVm, index: number): CatalogVm {
  if (vm.spec.kind !== 'qemu') return vm;
  const { diskFiles: [disk] = [], pageCount, ram } = guestSpecOf(vm.name, vm.spec, 0);
  const uuid = `00000000-0000-4000-8000-00000000000${index}`;
  return { ...vm, domain: { name: vm.name, uuid, pageCount, hasSharedRam: ram !== null, disk } };
}

export function rackOf({ index }: SimHost): string {
  return index % 2 === 0 ? 'even' : 'odd';
}

export function mayRunOn({ rules }: CatalogVm, host: SimHost): boolean {
  return rules.requires['rack']?.includes(rackOf(host)) ?? true;
}

/**
 * The dirty rate has no effect in the simulator. It only distinguishes revisions of a definition.
 */
export function memorySpec(revision: number): VmSpec {
  return { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: revision };
}

export function guestSpecOf(vm: string, spec: VmSpec, epoch: number): GuestSpec {
  const common = { kind: spec.kind, vm, pageCount: MEMORY_PAGES, epoch };
  if (spec.kind === 'memory') return common;
  const diskFiles = spec.args.flatMap((arg) => /(?:^|,)file=([^,]+)/.exec(arg)?.[1] ?? []);
  const ram = spec.args.includes('-object') ? new SimRamFile(MEMORY_PAGES) : null;
  return { ...common, diskFiles, ram };
}

/** Returns `spec` with its disks replaced by this one. */
export function withDisk(
  spec: QemuSpec,
  { path, format }: Pick<SimImage, 'path' | 'format'>,
  isShared: boolean,
): QemuSpec {
  const others = spec.args.filter((arg) => arg !== '-drive' && !arg.includes('file='));
  const args = [...others, '-drive', `id=vda,file=${path},format=${format},if=virtio`];
  return { ...spec, args, sharedDisks: isShared ? [path] : [], localDisks: isShared ? [] : [path] };
}
