/**
 * Learns which blocks of its files a QEMU wrote last. A write threshold of one byte makes QEMU
 * report where its next write ends. Unlike a dirty bitmap, that needs no NBD server, tells recent
 * writes from old ones, and is still known once QEMU has exited.
 */
import type { OpenImage } from '../../../ports/ownership/history.ts';
import type { ExceededThreshold, LastWrites, WrittenFile } from '../../../ports/write-watch.ts';
import { SAMPLED_BLOCK_BYTES, WRITTEN_BLOCKS_MAX } from '../../volumes/last-writes.ts';

export const DWCP_WRITE_THRESHOLD = 1;

interface FileState {
  readonly described: WrittenFile;
  readonly mayBeShared: boolean;
  /** False if the file's only threshold is, or may become, somebody else's. */
  mayUseThreshold: boolean;
  isThresholdSet: boolean;
  /** Newest first. */
  recentOffsets: readonly number[];
}

export class WrittenBlocks {
  #stateByFile = new Map<string, FileState>();

  get hasSharedFiles(): boolean {
    return [...this.#stateByFile.values()].some(({ mayBeShared }) => mayBeShared);
  }

  /** Whether only a new description tells of the writes to some file that may be shared. */
  get needsDescriptions(): boolean {
    return [...this.#stateByFile.values()].some(
      ({ mayBeShared, mayUseThreshold }) => mayBeShared && !mayUseThreshold,
    );
  }

  onDescribed(files: readonly WrittenFile[], images: readonly OpenImage[]): void {
    const earlierStates = this.#stateByFile;
    this.#stateByFile = new Map();
    for (const described of files) {
      const { file, isDevice, thresholdBytes } = described;
      const image = images.find((each) => each.file === file);
      if (image === undefined) continue;
      const earlier = earlierStates.get(file);
      const mayBeShared = image.isShared || isDevice;
      // A threshold is how a manager learns that an image on a device needs more space.
      const mayOutgrowDevice = isDevice && image.format !== 'raw';
      const isTaken =
        thresholdBytes > DWCP_WRITE_THRESHOLD || (earlier?.mayBeShared && !earlier.mayUseThreshold);
      this.#stateByFile.set(file, {
        described,
        mayBeShared,
        mayUseThreshold: mayBeShared && !mayOutgrowDevice && !isTaken,
        isThresholdSet: false,
        recentOffsets: earlier?.recentOffsets ?? [],
      });
    }
  }

  onExceeded({ file, thresholdBytes, excessBytes }: ExceededThreshold): void {
    const state = this.#stateByFile.get(file);
    if (state === undefined) return;
    const offset = offsetOfLastBlock(thresholdBytes + excessBytes);
    state.recentOffsets = [...new Set([offset, ...state.recentOffsets])].slice(
      0,
      WRITTEN_BLOCKS_MAX,
    );
    state.isThresholdSet = false;
    state.mayUseThreshold &&= thresholdBytes === DWCP_WRITE_THRESHOLD;
  }

  /** The files whose threshold the caller must set now. An event may have been lost if `isUnsure`. */
  takeUnwatchedFiles(isUnsure = false): readonly string[] {
    const states = [...this.#stateByFile.values()].filter(
      ({ mayUseThreshold, isThresholdSet }) => mayUseThreshold && (isUnsure || !isThresholdSet),
    );
    for (const state of states) state.isThresholdSet = true;
    return states.map(({ described }) => described.file);
  }

  lastWritesTo(file: string): LastWrites {
    const state = this.#stateByFile.get(file);
    if (state === undefined) return { offsets: [], areKnown: false };
    const { recentOffsets, described } = state;
    const highest =
      described.highestEndBytes > 0 ? [offsetOfLastBlock(described.highestEndBytes)] : [];
    return {
      offsets: [...highest, ...recentOffsets],
      areKnown: recentOffsets.length > 0 || !described.wasWritten,
    };
  }
}

function offsetOfLastBlock(endBytes: number): number {
  return Math.max(0, Math.ceil(endBytes / SAMPLED_BLOCK_BYTES) - 1) * SAMPLED_BLOCK_BYTES;
}
