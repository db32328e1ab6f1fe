/**
 * How the source wants to send the VM's RAM: copied by dwcp itself (`direct`), or in QEMU's
 * migration stream (`stream`). It is sent in the field `memory` of the VM's launch description.
 */
import type { GuestDescription, MemoryPath } from '../../ports/hypervisor.ts';

export type DataPathName = MemoryPath['dataPath'];

export function dataPathLaunchField(path: DataPathName): GuestDescription['launch'] {
  return { memory: path };
}

/** Returns how the source wants to send the VM's RAM. Null if `launch` describes no migration. */
export function readOfferedDataPath({ memory }: GuestDescription['launch']): DataPathName | null {
  return memory === 'direct' || memory === 'stream' ? memory : null;
}
