export interface RaftLogOptions {
  /** The size at which a new segment begins. Compaction drops whole segments. */
  readonly segmentBytes: number;
  /** The most bytes of queued writes that share one sync. A larger write gets a sync of its own. */
  readonly batchBytes: number;
  /**
   * The newest segment grows by its own length, within these bounds. The growth is synced ahead of
   * use, so that later syncs do not touch the file system's journal.
   */
  readonly growthBytesMin: number;
  readonly growthBytesMax: number;
}

export const defaultRaftLogOptions: RaftLogOptions = {
  segmentBytes: 16 * 2 ** 20,
  batchBytes: 2 ** 20,
  growthBytesMin: 4096,
  growthBytesMax: 2 ** 20,
};
