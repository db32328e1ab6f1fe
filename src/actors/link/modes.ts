/** Measures a link's network path, and switches the link to the tuning preset that fits it. */

import type { dwcp } from '#wire';
import type { LinkModeChange } from '../../api.ts';
import { LINK_MODES, type LinkMode } from '../../ports/link-mode.ts';
import type { BulkLink, ControlChannel } from '../../ports/transport.ts';
import { ChunkTuner } from '../../protocols/link/chunk-tuner.ts';
import type { LinkBandwidthLimit } from '../../protocols/link/encoding.ts';
import { DEFAULT_MODE_THRESHOLDS, ModeClassifier } from '../../protocols/link/mode-classifier.ts';
import {
  DEFAULT_MODE_CHANGE_LIMITS,
  ModeGovernor,
  type ModePolicy,
  type ModePreference,
} from '../../protocols/link/mode-governor.ts';
import { type LinkSettings, resolveLinkSettings } from '../../protocols/link/mode-settings.ts';
import {
  ModeSwitch,
  type ModeSwitchEffect,
  type ModeSwitchInput,
  type ModeSwitchStep,
} from '../../protocols/link/mode-switch.ts';
import { PathMeter, type PathSample } from '../../protocols/link/path-meter.ts';
import { DwcpError } from '../../util/errors.ts';
import { LinkCodecSelector } from './link-codec.ts';
import type { LinkContext } from './messages.ts';
import type { LinksOptions } from './options.ts';
import type { LinkModeStatus } from './reports.ts';
import type { LinkStreams } from './streams.ts';

export interface LinkModesOptions {
  readonly links: LinksOptions;
  readonly peer: string;
  /** Whether this host dials. The dialling side decides mode changes. */
  readonly isDialler: boolean;
  readonly send: (envelope: dwcp.IEnvelope, context: LinkContext) => void;
  readonly report: (status: LinkModeStatus, context: LinkContext) => void;
  /** The link must be closed and reconnected. */
  readonly onBroken: (error: DwcpError, context: LinkContext) => void;
}

interface MeasuredConnection {
  /** It carries the digests of a verification, which cubic would hold up on a lossy path. */
  readonly control: ControlChannel;
  readonly bulk: BulkLink;
  readonly streams: LinkStreams;
  readonly takeRttSampleUs: () => number | null;
}

/** How often a busy link is measured. Choosing its mode takes ten samples, so under 2 s. */
const BUSY_SAMPLE_INTERVAL_US = 150_000;
const MODE_SWITCH_TIMEOUT_US = 10_000_000;
/** How often, and for how long, to check that all streams have adopted a new link mode. */
const MODE_ADOPTION_POLL_INTERVAL_US = 20_000;
const MODE_ADOPTION_POLL_TIMEOUT_US = 10_000_000;
const IDLE_ADOPTION_POLL_INTERVAL_US = 1_000_000;
/** Report how long a mode change stalled the data after this delay, even if streams are idle. */
const SWITCH_STALL_REPORT_DELAY_US = 1_000_000;
const INITIAL_AUTO_MODE: LinkMode = 'datacenter';

export class LinkModeController {
  readonly codecSelector: LinkCodecSelector;
  readonly #options: LinkModesOptions;
  readonly #classifier: ModeClassifier;
  readonly #meter = new PathMeter();
  readonly #governor: ModeGovernor;
  readonly #modeSwitch: ModeSwitch;
  #policy: ModePolicy;
  #settings: LinkSettings;
  #chunkTuner: ChunkTuner;
  #activeTransport: MeasuredConnection | null = null;
  #peerModeView: ModePreference | null = null;
  #lastSentModeViewKey: string | null = null;
  #limitBytesPerSec = 0;
  #changeDecidedAtUs = 0;
  #modeDetectionDelayMs: number | null = null;
  #lastModeChange: LinkModeChange | null = null;
  #modeAppliedAtUs = 0;
  #isSwitchStallReported = false;
  #isModeAdoptionPollDone = true;
  #modeChangeCount = 0;

  constructor(options: LinkModesOptions) {
    const { links } = options;
    this.#options = options;
    this.#policy = links.mode;
    const mode = links.mode === 'auto' ? INITIAL_AUTO_MODE : links.mode;
    this.#classifier = new ModeClassifier(links.modeRules ?? DEFAULT_MODE_THRESHOLDS);
    this.#governor = new ModeGovernor(mode, links.modeRules ?? DEFAULT_MODE_CHANGE_LIMITS);
    this.#modeSwitch = new ModeSwitch(mode, MODE_SWITCH_TIMEOUT_US);
    this.codecSelector = new LinkCodecSelector(links, options.peer, mode);
    this.#settings = resolveLinkSettings(mode, links);
    this.#chunkTuner = new ChunkTuner(this.#settings.chunk);
  }

  get settings(): LinkSettings {
    return this.#settings;
  }

  /** Whether more samples may soon change the mode. */
  get isModeInDoubt(): boolean {
    return this.#policy === 'auto' && this.#classifier.isInDoubt(this.#modeSwitch.mode);
  }

  setLimit(limit: LinkBandwidthLimit): void {
    this.#limitBytesPerSec = limit.bytesPerSec;
    const { bytesPerSec, configuredBytesPerSec = bytesPerSec } = limit;
    this.codecSelector.set({
      limitBytesPerSec: limit.configuredBytesPerSec ?? 0,
      isCpuLimited: bytesPerSec !== configuredBytesPerSec,
    });
  }

  /** Applies the current mode's settings to a new bulk link. */
  prepare(bulk: BulkLink): void {
    this.#applyLinkSettings(bulk, this.#settings);
    this.codecSelector.prepare(bulk);
  }

  /** Starts sampling for a new session. If the peer does not support modes, each side keeps its current mode. */
  begin(activeTransport: MeasuredConnection, context: LinkContext): void {
    this.#activeTransport = activeTransport;
    activeTransport.control.setCongestionControl?.(this.#settings.congestionControl);
    this.#peerModeView = null;
    this.#lastSentModeViewKey = null;
    this.#meter.reset();
    this.#classifier.forget();
    if (!this.#options.isDialler) this.#sendModeViewIfChanged(context);
  }

  end(context: LinkContext): void {
    this.#activeTransport = null;
    this.#peerModeView = null;
    context.cancelTimer('mode');
    context.cancelTimer('mode-late');
    context.cancelTimer('mode-poll');
    this.#isModeAdoptionPollDone = true;
    this.codecSelector.sessionEnded();
    this.#run({ type: 'linkLost', nowUs: context.nowUs() }, context);
  }

  setPolicy(policy: ModePolicy, context: LinkContext): void {
    if (policy === this.#policy) return;
    this.#policy = policy;
    this.codecSelector.set({ isModePinned: policy !== 'auto' });
    this.#governor.onOperatorRequest();
    this.#report(context);
    if (this.#activeTransport === null) return;
    if (this.#options.isDialler) this.#considerModeChange(context);
    else this.#sendModeViewIfChanged(context);
  }

  receive(what: 'sample' | 'late' | 'poll', context: LinkContext): void {
    if (this.#activeTransport === null) return;
    if (what === 'sample') return this.#sampleNetworkPath(this.#activeTransport, context);
    if (what === 'poll') return this.#poll(this.#activeTransport, context);
    this.#run({ type: 'late', nowUs: context.nowUs() }, context);
  }

  /** Handles a peer's mode message, ignoring one it may not send. False for any other envelope. */
  receiveEnvelope(envelope: dwcp.Envelope, context: LinkContext): boolean {
    const { linkModeView, linkModeSwitch, linkModeAnswer } = envelope;
    const nowUs = context.nowUs();
    const { isDialler } = this.#options;
    if (linkModeView) {
      if (isDialler) this.#onPeerModeView(linkModeView, context);
    } else if (linkModeSwitch) {
      const to = parseLinkMode(linkModeSwitch.mode);
      const { attempt, reason } = linkModeSwitch;
      if (isDialler || to === null) return true;
      this.#changeDecidedAtUs = nowUs;
      this.#modeDetectionDelayMs = null;
      this.#run({ type: 'requested', nowUs, attempt, to, reason }, context);
    } else if (linkModeAnswer) {
      const { attempt } = linkModeAnswer;
      const error = linkModeAnswer.error || null;
      if (isDialler) this.#run({ type: 'answered', nowUs, attempt, error }, context);
    } else {
      return false;
    }
    return true;
  }

  // ---- measuring the network path ---------------------------------------------------------------

  #sampleNetworkPath(connection: MeasuredConnection, context: LinkContext): void {
    const { bulk, streams, takeRttSampleUs } = connection;
    const nowUs = context.nowUs();
    const facts = bulk.pathFacts();
    const limitBytesPerSec = this.#limitBytesPerSec;
    const sample = this.#meter.sample({
      nowUs,
      facts,
      pingRttUs: takeRttSampleUs(),
      limitBytesPerSec,
    });
    if (!streams.isIdle)
      context.setTimer('mode', nowUs + BUSY_SAMPLE_INTERVAL_US, { type: 'mode', what: 'sample' });
    if (sample === null) return;
    this.#classifier.add(sample);
    this.#tuneChunks(bulk, sample);
    this.codecSelector.onSample(sample, context);
    if (this.#options.isDialler) this.#considerModeChange(context);
    else this.#sendModeViewIfChanged(context);
  }

  /** Adjusts the chunk size, if the network is the bottleneck and no mode change is pending. */
  #tuneChunks(bulk: BulkLink, { atUs, bytesPerSec, lossShare }: PathSample): void {
    if (bytesPerSec.upperBound === null || !this.#isModeAdoptionPollDone) return;
    const { streams } = bulk.counters();
    if (streams === 0) return;
    const pathFacts = { bytesPerSec: bytesPerSec.upperBound, lossShare, streams };
    if (this.#chunkTuner.step({ nowUs: atUs, ...pathFacts }) !== null)
      this.#applyLinkSettings(bulk, this.#settings);
  }

  #ownModeView(): ModePreference {
    return { policy: this.#policy, verdict: this.#classifier.verdict(this.#modeSwitch.mode) };
  }

  #sendModeViewIfChanged(context: LinkContext): void {
    const { policy, verdict } = this.#ownModeView();
    const text = `${policy} ${verdict?.mode ?? ''}`;
    if (text === this.#lastSentModeViewKey) return;
    this.#lastSentModeViewKey = text;
    const linkModeView = { policy, verdict: verdict?.mode ?? '', reason: verdict?.reason ?? '' };
    this.#options.send({ from: 'link', to: 'link', linkModeView }, context);
  }

  #onPeerModeView(wire: dwcp.LinkModeView, context: LinkContext): void {
    const isFirst = this.#peerModeView === null;
    const mode = parseLinkMode(wire.verdict);
    const sinceUs = context.nowUs();
    this.#peerModeView = {
      policy: parseLinkMode(wire.policy) ?? 'auto',
      verdict: mode === null ? null : { mode, reason: wire.reason, sinceUs },
    };
    if (!this.#considerModeChange(context) && isFirst)
      this.#perform([this.#modeSwitch.resendMode()], context);
  }

  #considerModeChange(context: LinkContext): boolean {
    if (this.#peerModeView === null || !this.#modeSwitch.isIdle) return false;
    const nowUs = context.nowUs();
    const decision = this.#governor.decide(nowUs, this.#ownModeView(), this.#peerModeView);
    if (decision === null) return false;
    const { to, forced, reason, sinceUs } = decision;
    this.#changeDecidedAtUs = nowUs;
    this.#modeDetectionDelayMs = sinceUs === null ? null : (nowUs - sinceUs) / 1000;
    this.#run({ type: 'begin', nowUs, to, forced, reason }, context);
    return true;
  }

  // ---- changing the link's mode -----------------------------------------------------------------

  #run(input: ModeSwitchInput, context: LinkContext): void {
    this.#perform(this.#modeSwitch.step(input), context);
  }

  #perform(effects: readonly ModeSwitchEffect[], context: LinkContext): void {
    for (const effect of effects) {
      const nowUs = context.nowUs();
      switch (effect.type) {
        case 'apply': {
          const { step, mode } = effect;
          const error = this.#applyModeStep(step, mode, context);
          this.#run({ type: 'applied', nowUs, step, error }, context);
          break;
        }
        case 'tell': {
          const { attempt, to, reason } = effect;
          const linkModeSwitch = { attempt, mode: to, reason };
          this.#options.send({ from: 'link', to: 'link', linkModeSwitch }, context);
          break;
        }
        case 'answer': {
          const linkModeAnswer = { attempt: effect.attempt, error: effect.error };
          this.#options.send({ from: 'link', to: 'link', linkModeAnswer }, context);
          break;
        }
        case 'waitUntil':
          context.setTimer('mode-late', effect.atUs, { type: 'mode', what: 'late' });
          break;
        case 'restart':
          this.#options.onBroken(settingsFailedError(this.#options.peer, effect.why), context);
          return;
        default:
          this.#onSwitchEnded(effect, context);
      }
    }
  }

  #onSwitchEnded(
    effect: ModeSwitchEffect & { type: 'inForce' | 'agreed' | 'rolledBack' },
    context: LinkContext,
  ): void {
    const nowUs = context.nowUs();
    const { type, change } = effect;
    const before = type === 'agreed' ? this.#lastModeChange : null;
    if (before === null && type !== 'rolledBack') this.#modeChangeCount += 1;
    this.#lastModeChange = {
      number: this.#modeChangeCount,
      ...change,
      outcome: type,
      problem: effect.type === 'rolledBack' ? effect.why : null,
      detectedMs: this.#modeDetectionDelayMs,
      appliedMs: before?.appliedMs ?? (nowUs - this.#changeDecidedAtUs) / 1000,
      effectiveMs: before?.effectiveMs ?? null,
      stallMs: before?.stallMs ?? null,
    };
    if (type === 'inForce') {
      this.#governor.onModeChanged(nowUs, change.to, change.forced);
      this.#classifier.forget();
      this.#meter.reset();
      this.#modeAppliedAtUs = nowUs;
      this.#isSwitchStallReported = false;
      this.#isModeAdoptionPollDone = false;
      context.setTimer('mode-poll', nowUs + MODE_ADOPTION_POLL_INTERVAL_US, {
        type: 'mode',
        what: 'poll',
      });
    } else if (type === 'rolledBack') {
      this.#governor.onModeChanged(nowUs, change.from, change.forced);
      this.#governor.onChangeFailed(nowUs);
      context.cancelTimer('mode-poll');
      this.#isModeAdoptionPollDone = true;
    }
    if (type !== 'inForce') context.cancelTimer('mode-late');
    this.#log(this.#lastModeChange, context);
    this.#report(context);
  }

  /**
   * Polls until every stream has carried a chunk under the new settings, or until
   * `MODE_ADOPTION_POLL_TIMEOUT_US`.
   */
  #poll({ bulk, streams: { isIdle } }: MeasuredConnection, context: LinkContext): void {
    const { streams, effectiveStreams, effectiveUs, stallUs } = bulk.tuning();
    const nowUs = context.nowUs();
    const elapsedUs = nowUs - this.#modeAppliedAtUs;
    const isAdoptedByAllStreams = streams > 0 && effectiveStreams === streams;
    const shouldContinue = !isAdoptedByAllStreams && elapsedUs < MODE_ADOPTION_POLL_TIMEOUT_US;
    this.#isModeAdoptionPollDone = !shouldContinue;
    if (shouldContinue) {
      // Poll idle links slowly, since an overloaded host may switch the mode of all links at once.
      context.setTimer(
        'mode-poll',
        nowUs + (isIdle ? IDLE_ADOPTION_POLL_INTERVAL_US : MODE_ADOPTION_POLL_INTERVAL_US),
        {
          type: 'mode',
          what: 'poll',
        },
      );
    }
    const isStallReportDue =
      !this.#isSwitchStallReported && elapsedUs >= SWITCH_STALL_REPORT_DELAY_US;
    if (this.#lastModeChange === null || (shouldContinue && !isStallReportDue)) return;
    this.#isSwitchStallReported = true;
    this.#lastModeChange = {
      ...this.#lastModeChange,
      effectiveMs: isAdoptedByAllStreams ? effectiveUs / 1000 : null,
      stallMs: stallUs > 0 ? stallUs / 1000 : null,
    };
    this.#report(context);
  }

  #applyModeStep(step: ModeSwitchStep, mode: LinkMode, context: LinkContext): string | null {
    const { bulk, streams } = this.#activeTransport ?? {};
    if (bulk === undefined || streams === undefined) return 'the link is down';
    const settings = resolveLinkSettings(mode, this.#options.links);
    switch (step) {
      case 'transport':
        this.#chunkTuner = new ChunkTuner(settings.chunk);
        this.#activeTransport?.control.setCongestionControl?.(settings.congestionControl);
        return this.#applyLinkSettings(bulk, settings);
      case 'codecs':
        this.codecSelector.set({ mode });
        return null;
      case 'timeouts':
        this.#settings = settings;
        return null;
      case 'streams':
        streams.tune(settings, context);
        return null;
    }
  }

  /** Falls back to `cubic`, which is always available, if the kernel rejects the algorithm. */
  #applyLinkSettings(bulk: BulkLink, settings: LinkSettings): string | null {
    const { congestionControl, unreadTimeoutMs } = settings;
    const { chunkBytes } = this.#chunkTuner;
    const tuning = { congestionControl, chunkBytes, unreadTimeoutMs };
    const tuningError = bulk.tune(tuning);
    if (tuningError === null || congestionControl === 'cubic') return tuningError;
    return bulk.tune({ ...tuning, congestionControl: 'cubic' });
  }

  #report(context: LinkContext): void {
    const { mode } = this.#modeSwitch;
    this.#options.report({ mode, policy: this.#policy, change: this.#lastModeChange }, context);
  }

  #log(change: LinkModeChange, context: LinkContext): void {
    const { from, to, outcome, forced, reason, problem } = change;
    const { links, peer } = this.#options;
    const text = problem === null ? reason : `${reason}; ${problem}`;
    const fields = { peer, from, to, outcome, forced };
    context.effect(() => links.log?.(fields, `the link to ${peer} changes its mode: ${text}`));
  }
}

function parseLinkMode(name: string): LinkMode | null {
  return LINK_MODES.find((mode) => mode === name) ?? null;
}

function settingsFailedError(peer: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_NATIVE', `cannot change settings of the link to ${peer}: ${why}`);
}
