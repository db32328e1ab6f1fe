/** The launch term `memory`: the data path that the source asks for. The wire key is shared with earlier releases. */
import type { GuestDescription, MemoryPath } from '../../ports/hypervisor.ts';

export type DataPathName = MemoryPath['dataPath'];

export function launchMemory(path: DataPathName): GuestDescription['launch'] {
  return { memory: path };
}

/** Null when the launch names no data path, as that of an earlier release may not. */
export function readLaunchMemory({ memory }: GuestDescription['launch']): DataPathName | null {
  return memory === 'direct' || memory === 'stream' ? memory : null;
}
