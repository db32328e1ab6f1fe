/**
 * QEMU's write locks on its top images. The source releases them at switchover, and the destination
 * takes them before it runs the VM.
 */
import type { SimImage } from '../disk/image.ts';
import type { GuestProcess } from '../guest-process.ts';

const holders = new WeakMap<SimImage, GuestProcess>();
const inactive = new WeakSet<GuestProcess>();

/** Takes every lock, or returns false and takes none. */
export function lockDisks(process: GuestProcess): boolean {
  const { images } = process.block;
  const isTaken = images.some((image) => {
    const holder = holders.get(image);
    return holder !== undefined && holder !== process && holder.isAlive;
  });
  if (isTaken) return false;
  for (const image of images) holders.set(image, process);
  inactive.delete(process);
  return true;
}

export function hasInactiveDisks(process: GuestProcess): boolean {
  return inactive.has(process) && process.block.images.length > 0;
}

export function holdsDiskLock(process: GuestProcess): boolean {
  return process.block.images.some((image) => holders.get(image) === process);
}

export function unlockDisks(process: GuestProcess): void {
  inactive.add(process);
  for (const image of process.block.images)
    if (holders.get(image) === process) holders.delete(image);
}
