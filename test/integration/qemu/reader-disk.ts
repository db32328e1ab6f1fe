/**
 * The disk that scripts/guests/reader-init.cc reads, bypassing the page cache. Each block contains
 * its own number.
 */
import { closeSync, fstatSync, fsyncSync, openSync, writeSync } from 'node:fs';

const BLOCK_BYTES = 4096;
const DISK_BYTES = 64 * 2 ** 20;

/** Writes the disk to a file or block device, and returns the QEMU arguments for it. */
export function readerDisk(path: string, sizeBytes: number = DISK_BYTES): readonly string[] {
  const file = openSync(path, 'w');
  const block = new BigUint64Array(BLOCK_BYTES / 8);
  for (let number = 0; number < sizeBytes / BLOCK_BYTES; number += 1) {
    writeSync(file, block.fill(BigInt.asUintN(64, BigInt(number + 1) * 0x9e3779b97f4a7c15n)));
  }
  fsyncSync(file);
  const driver = fstatSync(file).isBlockDevice() ? 'host_device' : 'file';
  closeSync(file);
  const settings = `driver=${driver},filename=${path},node-name=file0,cache.direct=on,read-only=on`;
  return [
    ...['-blockdev', settings, '-blockdev', 'driver=raw,file=file0,node-name=disk0,read-only=on'],
    ...['-object', 'iothread,id=io0', '-device', 'virtio-blk-pci,drive=disk0,iothread=io0'],
  ];
}
