/**
 * QEMU's write locks on its top images. The source releases them at switchover, and the destination
 * takes them before it runs the VM.
 */
import type { SimImage } from '../disk/image.ts';
import type { GuestProcess } from '../guest-process.ts';

const holders = new WeakMap<SimImage, GuestProcess>();

/** Takes every lock, or returns false and takes none. */
export function lockDisks(process: GuestProcess): boolean {
  const { images } = process.block;
  const isTaken = images.some((image) => {
    const holder = holders.get(image);
    return holder !== undefined && holder !== process && holder.isAlive;
  });
  if (!isTaken) for (const image of images) holders.set(image, process);
  return !isTaken;
}

export function unlockDisks(process: GuestProcess): void {
  for (const image of process.block.images)
    if (holders.get(image) === process) holders.delete(image);
}
