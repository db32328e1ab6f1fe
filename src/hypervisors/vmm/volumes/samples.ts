/** Samples a volume past the page cache, which knows nothing of what other hosts write. */

import { createHash } from 'node:crypto';
import { constants } from 'node:fs';
import { hashBytes } from '../../../native.ts';
import type { BlockSamples, SampleDepth, VolumeSamples } from '../../../ports/volumes.ts';
import { SAMPLED_BLOCK_BYTES } from '../../../protocols/volumes/last-writes.ts';
import { storage, withFile } from '../../storage/storage.ts';

const MIB = 2 ** 20;
/** Hosts compare their samples, so every release must take the same ones. */
const SAMPLE_BYTES = { quick: 32_768, thorough: MIB };
const SPREAD_SAMPLE_COUNT = 64;
/** Partition tables, superblocks and qcow2's tables are here, so it is read in full. */
const FULLY_READ_HEAD_BYTES = 2 * MIB;
const CONCURRENT_READERS = 2;
const UNCACHED = constants.O_RDONLY | constants.O_DIRECT;

export function sampleVolume(file: string, depth: SampleDepth): Promise<VolumeSamples> {
  return withFile(file, UNCACHED, async (volume) => {
    const { sizeBytes } = await storage.sizeAndLock(volume);
    const zeros = Buffer.alloc(SAMPLE_BYTES[depth]);
    const unreadOffsets = sampleOffsetsOf(sizeBytes, zeros.length).entries();
    const digests: string[] = [];
    let isBlank = true;
    const readRemainingSamples = async (): Promise<void> => {
      const buffer = Buffer.alloc(zeros.length);
      for (const [at, offset] of unreadOffsets) {
        const bytesRead = (await storage.read(volume, offset, buffer.length)).copy(buffer);
        isBlank &&= buffer.fill(0, bytesRead).equals(zeros);
        digests[at] = (await hashBytes(buffer)).toString('base64', 0, 15);
      }
    };
    await Promise.all(Array.from({ length: CONCURRENT_READERS }, readRemainingSamples));
    const summary = createHash('sha256').update(`${sizeBytes} ${digests}`).digest('base64');
    return { digests, summary, isBlank, isWhole: digests.length * zeros.length >= sizeBytes };
  });
}

export function sampleBlocks(file: string, offsets: readonly number[]): Promise<BlockSamples> {
  return withFile(file, UNCACHED, async (volume) => {
    const blocks = await Promise.all(
      offsets.map((offset) => storage.read(volume, offset, SAMPLED_BLOCK_BYTES)),
    );
    const digests = blocks.map((block) =>
      createHash('sha256').update(block).digest().toString('base64', 0, 9),
    );
    return { file, offsets, digests };
  });
}

function sampleOffsetsOf(sizeBytes: number, sampleBytes: number): readonly number[] {
  const last = Math.max(0, Math.ceil(sizeBytes / sampleBytes) - 1);
  const head = Array.from({ length: FULLY_READ_HEAD_BYTES / sampleBytes }, (_, at) =>
    Math.min(at, last),
  );
  const spreadSampleIndexes = Array.from({ length: SPREAD_SAMPLE_COUNT }, (_, at) =>
    Math.floor(((at + 1) * last) / SPREAD_SAMPLE_COUNT),
  );
  return [...new Set([...head, ...spreadSampleIndexes])].map((index) => index * sampleBytes);
}
