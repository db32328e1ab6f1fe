/**
 * Downloads a byte array that another host published. It requests only missing chunks, so a restart, a
 * new supplying host and a new version of the data need no special handling.
 *
 *   beginning -> fetching -> committing -> done        failed, from each of the first three
 */
import type {
  ChunkTransfer,
  LandingEvent,
  StateChunk,
  StateManifest,
} from '../../../ports/group/shared-state.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { byHash, type Offer, type Surroundings, storedBytesOf } from './types.ts';

/** The most chunks in flight. */
const WINDOW = 8;
/**
 * If the forwarding host delivers no chunk for this long, fetch from the host that published the
 * data.
 */
const STALLED_US = 10_000_000;
const ORIGIN_FAILURES_MAX = 2 * WINDOW;

export class Fetch {
  readonly manifest: StateManifest;
  readonly run: number;
  /** The verified chunks. Only these are served to other hosts. */
  readonly held: Map<string, StateChunk> = new Map();
  offeredUs = 0;
  readonly #around: Surroundings;
  readonly #missing: Map<string, StateChunk>;
  readonly #landings = new Map<ChunkTransfer, 'opening' | 'wanted' | 'verifying'>();
  #phase: 'beginning' | 'fetching' | 'committing' | 'done' | 'failed' = 'beginning';
  #supplier: string;
  /**
   * The last forwarding host that stalled or sent a bad chunk. Chunks are then fetched from the
   * host that published them.
   */
  #shunned: string | null = null;
  #advancedUs: number;
  #fetchedBytes = 0;
  #originFailures = 0;
  #error: DwcpError | null = null;

  constructor(around: Surroundings, origin: string, { name, run, chunks, supplier }: Offer) {
    this.manifest = { origin, name, chunks };
    this.run = run;
    this.#around = around;
    this.#missing = byHash(chunks);
    this.#supplier = supplier;
    this.#advancedUs = around.nowUs;
    around.effects.push({ type: 'begin', manifest: this.manifest });
  }

  offered(supplier: string): void {
    this.offeredUs = this.#around.nowUs;
    this.#turnTo(supplier === this.#shunned ? this.manifest.origin : supplier);
    this.#around.effects.push({ type: 'needLink', peer: this.#supplier });
    this.#report();
  }

  begun(outcome: Outcome<readonly string[]>): void {
    if (!outcome.ok) return this.#fail(outcome.error);
    for (const hash of outcome.value) this.#hold(hash);
    this.#phase = 'fetching';
  }

  beat(): void {
    if (this.#phase !== 'fetching') return;
    if (this.#around.nowUs - this.#advancedUs >= STALLED_US) this.#shun(this.#supplier);
    for (const [transfer, stage] of this.#landings) if (stage === 'wanted') this.#want(transfer);
  }

  sent(peer: string, transferId: number): void {
    for (const [transfer, stage] of this.#landings) {
      if (stage !== 'wanted' || transfer.peer !== peer || transfer.transferId !== transferId)
        continue;
      this.#landings.set(transfer, 'verifying');
      this.#around.effects.push({ type: 'verify', transfer });
    }
  }

  landing(transfer: ChunkTransfer, event: LandingEvent): void {
    if (!this.#landings.has(transfer)) return;
    if (event.type === 'ready') return this.#want(transfer);
    this.abandon((each) => each === transfer);
    const { peer, chunk } = transfer;
    if (event.type !== 'failed') {
      this.#fetchedBytes += chunk.storedBytes;
      return this.#hold(chunk.hash);
    }
    this.#around.effects.push({ type: 'refused', peer, error: event.error });
    if (peer !== this.manifest.origin) return this.#shun(peer);
    this.#originFailures += 1;
    if (this.#originFailures > ORIGIN_FAILURES_MAX) this.#fail(event.error);
  }

  committed(outcome: Outcome<void>): void {
    if (!outcome.ok) return this.#fail(outcome.error);
    this.#phase = 'done';
    this.#around.effects.push({ type: 'arrived', manifest: this.manifest });
    this.#report();
  }

  /**
   * Runs after each input. Requests missing chunks, up to `WINDOW` at a time, or commits the data
   * to this host's store once all chunks have arrived.
   */
  advance(): void {
    const { effects, linked, drawId } = this.#around;
    if (this.#phase !== 'fetching') return;
    if (this.#missing.size === 0) {
      this.#phase = 'committing';
      effects.push({ type: 'commit', manifest: this.manifest });
    }
    const coming = new Set([...this.#landings.keys()].map(({ chunk }) => chunk));
    for (const chunk of this.#missing.values()) {
      if (this.#landings.size >= WINDOW || !linked.has(this.#supplier)) return;
      if (coming.has(chunk)) continue;
      const transfer = { state: this.manifest, chunk, peer: this.#supplier, transferId: drawId() };
      this.#landings.set(transfer, 'opening');
      effects.push({ type: 'land', transfer });
    }
  }

  abandon(isMeant: (transfer: ChunkTransfer) => boolean = () => true): void {
    for (const transfer of [...this.#landings.keys()].filter(isMeant)) {
      this.#landings.delete(transfer);
      this.#around.effects.push({ type: 'close', transfer });
    }
  }

  #want(transfer: ChunkTransfer): void {
    const { origin, name } = this.manifest;
    const { peer: to, chunk, transferId } = transfer;
    this.#landings.set(transfer, 'wanted');
    this.#around.effects.push({
      type: 'send',
      to,
      message: { type: 'want', origin, name, hash: chunk.hash, transferId },
    });
  }

  #hold(hash: string): void {
    const chunk = this.#missing.get(hash);
    if (chunk !== undefined) this.held.set(hash, chunk);
    this.#missing.delete(hash);
    this.#advancedUs = this.#around.nowUs;
  }

  #shun(supplier: string): void {
    if (supplier !== this.manifest.origin) this.#shunned = supplier;
    this.#turnTo(this.manifest.origin);
  }

  #turnTo(supplier: string): void {
    if (supplier === this.#supplier) return;
    this.#supplier = supplier;
    this.#advancedUs = this.#around.nowUs;
    this.abandon();
  }

  #fail(error: DwcpError): void {
    this.#phase = 'failed';
    this.#error = error;
    this.abandon();
    this.#report();
  }

  #report(): void {
    const { origin: to, name } = this.manifest;
    const bytes = {
      heldBytes: storedBytesOf(this.held.values()),
      fetchedBytes: this.#fetchedBytes,
    };
    const end = { isDone: this.#phase === 'done', error: this.#error };
    this.#around.effects.push({
      type: 'send',
      to,
      message: { type: 'report', name, run: this.run, ...bytes, ...end },
    });
  }
}
