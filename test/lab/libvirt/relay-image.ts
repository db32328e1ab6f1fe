/** The raw image of the relay lab's VM: the blocks that the guest works on, then files of this machine, then a hole. */
import { randomBytes } from 'node:crypto';
import { closeSync, ftruncateSync, openSync, readFileSync, readSync, writeSync } from 'node:fs';
import { realFiles } from '../../../bench/headline/key-value/guest-content.ts';

const BLOCK_BYTES = 4096;
const PIECE_BYTES = 2 ** 20;
/** The offset in a block at which the guest counts its writes to the block. */
const TIMES_AT = 8;

export interface ImagePlan {
  readonly diskBytes: number;
  /** `workBytes` included. */
  readonly usedBytes: number;
  readonly workBytes: number;
}

export function writeImage(path: string, { diskBytes, usedBytes, workBytes }: ImagePlan): void {
  const fd = openSync(path, 'w');
  const files = usedBytes > workBytes ? [...realFiles(1)] : [];
  for (let at = workBytes; at < usedBytes; ) {
    const file = files.pop();
    // Use each file only once: repeated content would inflate the cache's hit rate.
    const bytes = file === undefined ? randomBytes(PIECE_BYTES) : readFileSync(file);
    writeSync(fd, bytes, 0, Math.min(bytes.length, usedBytes - at), at);
    at += Math.ceil(bytes.length / BLOCK_BYTES) * BLOCK_BYTES;
  }
  ftruncateSync(fd, diskBytes);
  closeSync(fd);
}

/**
 * Counts the blocks in which `copy` differs, except those that the guest has checked and rewritten
 * since the migration.
 */
export function badBlocks(original: string, copy: string, plan: ImagePlan): number {
  const [originalFd, copyFd] = [openSync(original, 'r'), openSync(copy, 'r')];
  const [left, arrived] = [Buffer.alloc(BLOCK_BYTES), Buffer.alloc(BLOCK_BYTES)];
  let bad = 0;
  for (let at = 0; at < plan.diskBytes; at += BLOCK_BYTES) {
    const isWhole = readSync(originalFd, left) === readSync(copyFd, arrived);
    const isNewer =
      at < plan.workBytes && arrived.readUInt32LE(TIMES_AT) > left.readUInt32LE(TIMES_AT);
    if (!isWhole || !(isNewer || left.equals(arrived))) bad += 1;
  }
  closeSync(originalFd);
  closeSync(copyFd);
  return bad;
}
