/** Gathers the facts for the rule of `protocols/link/encoding.ts`, and applies its choice. */

import type { LinkMode } from '../../ports/link-mode.ts';
import type { BulkLink, WireProbe } from '../../ports/transport.ts';
import {
  chooseEncoding,
  type EncodingFacts,
  isWorthProbing,
} from '../../protocols/link/encoding.ts';
import type { PathSample } from '../../protocols/link/mode-path.ts';
import { NetworkRate, PROBE_BYTES } from '../../protocols/link/network-rate.ts';
import type { LinkContext } from './messages.ts';
import type { LinksOptions } from './spawn.ts';

/** A smaller transfer would gain less than the probe costs. */
const PROBED_BYTES_MIN = 8 * PROBE_BYTES;
const PROBE_POLL_US = 5_000;

type Settings = Pick<EncodingFacts, 'mode' | 'isPinned' | 'limitBytesPerSec'>;

export class LinkCodec {
  readonly #links: LinksOptions;
  readonly #peer: string;
  readonly #network = new NetworkRate();
  /** The migrations that asked for encoding because they do not converge. */
  readonly #forcing = new Set<string>();
  #settings: Settings;
  #bulk: BulkLink | null = null;
  #probing: { readonly probe: WireProbe; readonly sinceUs: number } | null = null;

  constructor(links: LinksOptions, peer: string, mode: LinkMode) {
    this.#links = links;
    this.#peer = peer;
    this.#settings = { mode, isPinned: links.mode !== 'auto', limitBytesPerSec: 0 };
  }

  /** Takes a new bulk link. What was learned over the last one is kept. */
  prepare(bulk: BulkLink): void {
    this.#bulk = bulk;
    this.#apply();
  }

  set(changed: Partial<Settings>): void {
    this.#settings = { ...this.#settings, ...changed };
    this.#apply();
  }

  /** Encodes until `endForcing`. False if the link encoded already. */
  force(migrationId: string): boolean {
    const wasRaw = chooseEncoding(this.#facts()).kind === 'raw';
    this.#forcing.add(migrationId);
    this.#apply();
    return wasRaw;
  }

  endForcing(migrationId: string): void {
    if (this.#forcing.delete(migrationId)) this.#apply();
  }

  /** Probes the network if need be, while the destination prepares for the transfer. */
  willSend(bytes: number, context: LinkContext): void {
    const nowUs = context.nowUs();
    if (this.#probing !== null || this.#network.isTrusted(nowUs)) return;
    if (bytes < PROBED_BYTES_MIN || !isWorthProbing(this.#facts())) return;
    const probe = this.#bulk?.probe?.(PROBE_BYTES) ?? null;
    if (probe === null) return;
    this.#probing = { probe, sinceUs: nowUs };
    this.#schedulePoll(context);
  }

  pollProbe(context: LinkContext): void {
    if (this.#probing === null) return;
    const { probe, sinceUs } = this.#probing;
    if (!this.#network.onProbeProgress(probe.progress(), sinceUs, context.nowUs())) {
      return this.#schedulePoll(context);
    }
    // Pages wait until the probe is closed, so the first of them already get this choice.
    this.#onRateUpdated(context);
    this.#endProbe();
  }

  onSample({ atUs, bytesPerSec }: PathSample, context: LinkContext): void {
    this.#network.onSample(bytesPerSec, atUs);
    this.#onRateUpdated(context);
  }

  sessionEnded(): void {
    this.#endProbe();
    this.#network.markStale();
    // A migration that ends while the link is down cannot call `endForcing`.
    this.#forcing.clear();
    this.#apply();
  }

  #schedulePoll(context: LinkContext): void {
    context.setTimer('probe', context.nowUs() + PROBE_POLL_US, { type: 'lookAtProbe' });
  }

  #endProbe(): void {
    this.#probing?.probe.close();
    this.#probing = null;
  }

  #onRateUpdated(context: LinkContext): void {
    const before = this.#bulk?.codecPolicy().kind;
    this.#apply();
    if (this.#bulk?.codecPolicy().kind === before) return;
    const fields = { peer: this.#peer, bytesPerSec: this.#network.bytesPerSec };
    const text =
      before === 'raw'
        ? 'compressing, because the network is the limit'
        : 'no longer compressing, because the network is fast';
    context.effect(() => this.#links.log?.(fields, text));
  }

  #facts(): EncodingFacts {
    const networkBytesPerSec = this.#network.bytesPerSec;
    return { ...this.#settings, networkBytesPerSec, isForced: this.#forcing.size > 0 };
  }

  /** Sets only a new policy, because the engine then drops its own estimate of the wire's rate. */
  #apply(): void {
    const policy = chooseEncoding(this.#facts());
    if (JSON.stringify(policy) === JSON.stringify(this.#bulk?.codecPolicy())) return;
    this.#bulk?.setCodecPolicy(policy);
  }
}
