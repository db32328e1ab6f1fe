/**
 * The launch field `memory`: the data path that the source asks for. Older releases use the same
 * wire key.
 */
import type { GuestDescription, MemoryPath } from '../../ports/hypervisor.ts';

export type DataPathName = MemoryPath['dataPath'];

export function launchMemory(path: DataPathName): GuestDescription['launch'] {
  return { memory: path };
}

/** Null if the launch description names no data path, as with an older source. */
export function readLaunchMemory({ memory }: GuestDescription['launch']): DataPathName | null {
  return memory === 'direct' || memory === 'stream' ? memory : null;
}
