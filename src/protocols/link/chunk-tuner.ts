/**
 * Chooses a link's chunk size, before encoding. The target is the page bytes that one stream
 * carries in 100 ms. Packet loss lowers the target, because one lost segment delays a whole chunk.
 * A change is undone if goodput falls.
 */
import { assert } from '../../util/assert.ts';
import { median } from '../../util/median.ts';
import type { ChunkSizeBounds } from './mode-settings.ts';

export interface ChunkTunerSample {
  readonly nowUs: number;
  /** The goodput of an interval in which the network was the bottleneck. */
  readonly bytesPerSec: number;
  readonly lossShare: number | null;
  readonly streams: number;
}

const TARGET_CHUNK_SEND_SECONDS = 0.1;
/** The assumed compression ratio of typical guest memory: page bytes per byte on the wire. */
const TYPICAL_COMPRESSION_RATIO = 3;
const MODERATE_LOSS_RATE = 0.01;
const HIGH_LOSS_RATE = 0.03;
const SAMPLES_PER_DECISION = 5;
/** A new size is undone if goodput falls below this fraction of its previous value. */
const TRIAL_GOODPUT_RATIO_MIN = 0.95;
const REVERT_COOL_DOWN_US = 30_000_000;

interface ChunkSizeTrial {
  readonly previousChunkBytes: number;
  readonly bytesPerSec: number;
}

export class ChunkTuner {
  readonly #chunkSizeBounds: ChunkSizeBounds;
  #chunkBytes: number;
  #samples: ChunkTunerSample[] = [];
  #trial: ChunkSizeTrial | null = null;
  #coolDownUntilUs = 0;

  constructor(bounds: ChunkSizeBounds) {
    assert(
      bounds.minBytes <= bounds.startBytes && bounds.startBytes <= bounds.maxBytes,
      'the initial chunk size is within its bounds',
    );
    this.#chunkSizeBounds = bounds;
    this.#chunkBytes = bounds.startBytes;
  }

  get chunkBytes(): number {
    return this.#chunkBytes;
  }

  /** Returns the new size in bytes, or null for no change. */
  step(input: ChunkTunerSample): number | null {
    this.#samples = [...this.#samples, input].slice(-SAMPLES_PER_DECISION);
    if (this.#samples.length < SAMPLES_PER_DECISION) return null;
    const bytesPerSec = median(this.#samples.map((sample) => sample.bytesPerSec));
    const trial = this.#trial;
    this.#trial = null;
    if (trial !== null && bytesPerSec < trial.bytesPerSec * TRIAL_GOODPUT_RATIO_MIN) {
      this.#coolDownUntilUs = input.nowUs + REVERT_COOL_DOWN_US;
      return this.#setChunkBytes(trial.previousChunkBytes);
    }
    if (input.nowUs < this.#coolDownUntilUs) return null;
    const targetChunkBytes = this.#estimateChunkBytes(bytesPerSec, input.streams);
    if (targetChunkBytes === this.#chunkBytes) return null;
    this.#trial = { previousChunkBytes: this.#chunkBytes, bytesPerSec };
    return this.#setChunkBytes(targetChunkBytes);
  }

  #estimateChunkBytes(bytesPerSec: number, streams: number): number {
    const loss = median(this.#samples.map(({ lossShare }) => lossShare ?? 0));
    const lossDivisor = loss > HIGH_LOSS_RATE ? 4 : loss > MODERATE_LOSS_RATE ? 2 : 1;
    const bytes =
      ((bytesPerSec / streams) * TARGET_CHUNK_SEND_SECONDS * TYPICAL_COMPRESSION_RATIO) /
      lossDivisor;
    const { minBytes, maxBytes } = this.#chunkSizeBounds;
    return Math.min(maxBytes, Math.max(minBytes, 2 ** Math.floor(Math.log2(Math.max(1, bytes)))));
  }

  #setChunkBytes(chunkBytes: number): number {
    this.#chunkBytes = chunkBytes;
    this.#samples = [];
    return chunkBytes;
  }
}
