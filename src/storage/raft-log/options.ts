export interface RaftLogOptions {
  /** The size at which a new segment begins. Compaction drops whole segments. */
  readonly segmentBytes: number;
  /**
   * Queued writes are combined under one sync up to this many bytes. A larger write is synced
   * alone.
   */
  readonly batchBytes: number;
  /**
   * When the newest segment file runs out of preallocated space, it grows by its current length,
   * within these bounds. The new length is synced in advance, so that later syncs need not touch
   * the file system's journal.
   */
  readonly segmentGrowthBytesMin: number;
  readonly segmentGrowthBytesMax: number;
}

export const defaultRaftLogOptions: RaftLogOptions = {
  segmentBytes: 16 * 2 ** 20,
  batchBytes: 2 ** 20,
  segmentGrowthBytesMin: 4096,
  segmentGrowthBytesMax: 2 ** 20,
};
