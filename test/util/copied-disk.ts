import type { DiskDescription } from '../../src/ports/hypervisor.ts';
import type { CopiedDisk } from '../../src/ports/vmm/disk-parameters.ts';

/** The disk as launch data describes it: a writable image without backing files. */
export function asCopiedDisk(disk: DiskDescription): CopiedDisk {
  return {
    ...disk,
    file: `/${disk.name}`,
    nodeName: disk.name,
    topBytes: 0,
    clusterBytes: null,
    likeness: null,
    bases: [],
    recordedEpoch: null,
    target: null,
    mayOverwrite: false,
  };
}
