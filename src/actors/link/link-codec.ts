/** Gathers the facts for the rule of `protocols/link/encoding.ts`, and applies its choice. */

import type { LinkMode } from '../../ports/link-mode.ts';
import type { BandwidthProbe, BulkLink, EncoderCapacity } from '../../ports/transport.ts';
import {
  chooseEncoding,
  type EncodingFacts,
  encoderRateOf,
  isBandwidthProbeUseful,
} from '../../protocols/link/encoding.ts';
import { NetworkRateEstimator, PROBE_BYTES } from '../../protocols/link/network-rate.ts';
import type { PathSample } from '../../protocols/link/path-meter.ts';
import type { LinkContext } from './messages.ts';
import type { LinksOptions } from './options.ts';

/** A smaller transfer would gain less than the probe costs. */
const PROBED_TRANSFER_BYTES_MIN = 8 * PROBE_BYTES;
const PROBE_POLL_US = 5_000;

type CodecSettings = Pick<EncodingFacts, 'mode' | 'isModePinned' | 'limitBytesPerSec'> & {
  readonly isCpuLimited?: boolean;
};

export class LinkCodecSelector {
  readonly #linksOptions: LinksOptions;
  readonly #peer: string;
  readonly #networkRate = new NetworkRateEstimator((rate) => rate < this.#encoderBytesPerSec);
  /** The migrations that asked for encoding because they do not converge. */
  readonly #migrationIdsForcingEncoding = new Set<string>();
  #settings: CodecSettings;
  #bulk: BulkLink | null = null;
  /** From before the last transfer, whose own work would count as load. */
  #capacity: EncoderCapacity = { bytesPerSecPerCore: 0, idleCores: 0, threadsMax: 0 };
  #activeProbe: { readonly probe: BandwidthProbe; readonly startedAtUs: number } | null = null;

  constructor(links: LinksOptions, peer: string, mode: LinkMode) {
    this.#linksOptions = links;
    this.#peer = peer;
    this.#settings = { mode, isModePinned: links.mode !== 'auto', limitBytesPerSec: 0 };
  }

  /** Takes a new bulk link. What was learned over the last one is kept. */
  prepare(bulk: BulkLink): void {
    this.#bulk = bulk;
    this.#capacity = bulk.encoderCapacity();
    this.#applyCodecPolicy();
  }

  set(changed: Partial<CodecSettings>): void {
    this.#settings = { ...this.#settings, ...changed };
    this.#applyCodecPolicy();
  }

  /** Encodes until `endForcedEncoding`. False if the link encoded already. */
  forceEncoding(migrationId: string): boolean {
    const wasRaw = chooseEncoding(this.#encodingFacts()).kind === 'raw';
    this.#migrationIdsForcingEncoding.add(migrationId);
    this.#applyCodecPolicy();
    return wasRaw;
  }

  endForcedEncoding(migrationId: string): void {
    if (this.#migrationIdsForcingEncoding.delete(migrationId)) this.#applyCodecPolicy();
  }

  /** Probes the network if need be, while the destination prepares for the transfer. */
  probeBeforeTransfer(bytes: number, context: LinkContext): void {
    const nowUs = context.nowUs();
    this.#capacity = this.#bulk?.encoderCapacity() ?? this.#capacity;
    this.#applyCodecPolicy();
    if (this.#activeProbe !== null || this.#networkRate.isRateFresh(nowUs)) return;
    if (bytes < PROBED_TRANSFER_BYTES_MIN || !isBandwidthProbeUseful(this.#encodingFacts())) return;
    const probe = this.#bulk?.probe?.(PROBE_BYTES) ?? null;
    if (probe === null) return;
    this.#activeProbe = { probe, startedAtUs: nowUs };
    this.#scheduleProbePoll(context);
  }

  pollBandwidthProbe(context: LinkContext): void {
    if (this.#activeProbe === null) return;
    const { probe, startedAtUs } = this.#activeProbe;
    const roundTripUs = this.#bulk?.pathFacts().rttMinUs;
    const progress = probe.progress();
    if (!this.#networkRate.onProbeProgress(progress, startedAtUs, context.nowUs(), roundTripUs))
      return this.#scheduleProbePoll(context);
    // Pages wait until the probe is closed, so the first of them already get this choice.
    this.#onRateUpdated(context);
    this.#endProbe();
  }

  onSample({ atUs, bytesPerSec }: PathSample, context: LinkContext): void {
    const before = this.#networkRate.bytesPerSec;
    this.#networkRate.onSample(bytesPerSec, atUs);
    if (this.#networkRate.bytesPerSec !== before) this.#onRateUpdated(context);
  }

  /** The streams may use another network from now on. */
  forgetRate(): void {
    this.#networkRate.markStale();
  }

  sessionEnded(): void {
    this.#endProbe();
    // A migration that ends while the link is down cannot call `endForcedEncoding`.
    this.#migrationIdsForcingEncoding.clear();
    this.#applyCodecPolicy();
  }

  #scheduleProbePoll(context: LinkContext): void {
    context.setTimer('probe', context.nowUs() + PROBE_POLL_US, { type: 'pollProbe' });
  }

  #endProbe(): void {
    this.#activeProbe?.probe.close();
    this.#activeProbe = null;
  }

  #onRateUpdated(context: LinkContext): void {
    const before = this.#bulk?.codecPolicy().kind;
    this.#applyCodecPolicy();
    if (this.#bulk?.codecPolicy().kind === before) return;
    const fields = { level: 'debug', peer: this.#peer, bytesPerSec: this.#networkRate.bytesPerSec };
    const text =
      before === 'raw'
        ? 'compressing, because the network is the limit'
        : 'no longer compressing, because the network is fast';
    context.effect(() => this.#linksOptions.log?.(fields, text));
  }

  get #encoderBytesPerSec(): number {
    return encoderRateOf(this.#capacity, this.#settings.isCpuLimited ?? false);
  }

  #encodingFacts(): EncodingFacts {
    const networkBytesPerSec = this.#networkRate.bytesPerSec;
    return {
      networkBytesPerSec,
      encoderBytesPerSec: this.#encoderBytesPerSec,
      isEncodingForced: this.#migrationIdsForcingEncoding.size > 0,
      ...this.#settings,
    };
  }

  /** Sets only a new policy, because the engine then drops its own estimate of the wire's rate. */
  #applyCodecPolicy(): void {
    const policy = chooseEncoding(this.#encodingFacts());
    if (JSON.stringify(policy) === JSON.stringify(this.#bulk?.codecPolicy())) return;
    this.#bulk?.setCodecPolicy(policy);
  }
}
