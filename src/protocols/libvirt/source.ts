/**
 * The source's state machine for a domain's migration, from Perform to the freeze. QEMU and libvirt
 * pause the VM themselves, once the `SwitchoverGate` lets them. Any other order than this one hangs
 * libvirtd, or runs the VM twice:
 *
 * 1. Note whether the VM runs, for the agent that may have to resume it.
 * 2. Perform, until it returns. Before that, a broken stream resumes the VM. libvirt calls every
 *    pause the migration's by now, so QEMU is asked whether it was a `virsh suspend`.
 * 3. Freeze QEMU.
 * 4. Ask for the state on the job's own connection. An answer proves that the job, which blocks
 *    `virsh resume`, lasted until the freeze.
 */
import type { DomainState } from '../../ports/libvirt/daemon.ts';
import { unreachable } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import { attempt } from '../../util/steps.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import { execute, type ProcessInput, type QemuProcessEffect } from '../vmm/machine.ts';
import { SwitchoverGate } from '../vmm/return-path.ts';
import { UNLIMITED_DOWNTIME_MS } from '../vmm/settings.ts';
import { STREAM_DOWNTIME_LIMIT_MS } from '../vmm/source/prepare.ts';
import {
  requestFailed,
  requestSucceeded,
  type SourceReport,
  vmStillRunningError,
} from '../vmm/source/requests.ts';
import {
  type RoundsTag,
  StreamRounds,
  type StreamTransportEffect,
  type TransportMeasurement,
} from '../vmm/source/stream-rounds.ts';
import { type ThrottleEffect, type ThrottleTag, VcpuThrottle } from '../vmm/source/throttle.ts';
import { type MigrationInfo, parseMigrationInfo, runStateOf } from '../vmm/status.ts';
import type { DomainDisk } from './disks/domain-disks.ts';
import { unknownOverlayError } from './disks/unknown-overlays.ts';

/** How often libvirtd is asked whether QEMU has paused the VM. That does not disturb QEMU. */
const PAUSE_POLL_INTERVAL_MS = { min: 10, max: 100 } as const;
/** QEMU gets through its RAM no faster than this, even if all pages are zero. */
const QEMU_BYTES_PER_MS_MAX = 20e6;
/** libvirt passes no events of QEMU on, so only these polls show that a pass has ended. */
const PROGRESS_POLL_INTERVAL_MS = { min: 5, max: 50 } as const;
/** The share by which a late poll may lengthen the wait for a pass. */
const POLL_DELAY_SHARE = 0.05;

/** A request that a phase waits for is tagged with that phase's name. */
type Phase =
  | 'ready'
  | 'checking'
  | 'recordingRunning'
  | 'limiting'
  | 'performing'
  | 'performed'
  | 'listingNodes'
  | 'checkingDisks'
  | 'freezing'
  | 'confirming'
  | 'frozen'
  | 'failed'
  | 'closed';

const TERMINAL_PHASES = ['failed', 'closed'] as const;
const TRANSITIONS: Transitions<Phase> = {
  ready: ['checking', ...TERMINAL_PHASES],
  checking: ['recordingRunning', ...TERMINAL_PHASES],
  recordingRunning: ['limiting', ...TERMINAL_PHASES],
  limiting: ['performing', ...TERMINAL_PHASES],
  performing: ['performed', ...TERMINAL_PHASES],
  performed: ['listingNodes', 'freezing', ...TERMINAL_PHASES],
  listingNodes: ['checkingDisks', ...TERMINAL_PHASES],
  checkingDisks: ['freezing', ...TERMINAL_PHASES],
  freezing: ['confirming', ...TERMINAL_PHASES],
  confirming: ['frozen', ...TERMINAL_PHASES],
  frozen: ['closed'],
  failed: ['closed'],
  closed: [],
};

type PauseTag = 'watch' | 'pauseCause' | 'recordingSuspend';
export type DomainSourceTag = Phase | ThrottleTag | RoundsTag | PauseTag | 'sample' | 'lift';
type Tag = DomainSourceTag;
/** `StreamRounds` answers a `round`. */
type PendingRequest = 'stopAndCopy' | 'freezeForSwitchover';

export type DomainSourceInput =
  | { readonly type: 'round' | PendingRequest | 'close' }
  | { readonly type: 'throttle'; readonly percent: number }
  | { readonly type: 'drained' }
  | { readonly type: 'measured'; readonly measurement: TransportMeasurement }
  /** Bytes of the destination QEMU's return path. */
  | { readonly type: 'returned'; readonly bytes: Uint8Array }
  /** The stream or the job's connection broke. */
  | { readonly type: 'broke'; readonly error: DwcpError };

export type DomainSourceEffect =
  | SourceReport
  | ThrottleEffect
  | StreamTransportEffect
  | { readonly type: 'writeReturn'; readonly bytes: Uint8Array }
  /** Calls on the job's connection. */
  | { readonly type: 'readState' | 'perform'; readonly tag: Tag }
  | { readonly type: 'recordRunning'; readonly tag: Tag; readonly wasRunning: boolean }
  /** An operator has paused the VM, which libvirt would undo if the migration failed. */
  | { readonly type: 'suspended' }
  /** QEMU may be frozen from now on. */
  | { readonly type: 'performed' };

type Effects = readonly (QemuProcessEffect<Tag> | DomainSourceEffect)[];

export class DomainSource {
  readonly #vm: string;
  readonly #maxDowntimeMs: number;
  readonly #disks: readonly DomainDisk[];
  readonly #phases: PhaseMachine<Phase>;
  readonly #rounds = new StreamRounds('pages');
  readonly #gate = new SwitchoverGate();
  readonly #throttle = new VcpuThrottle();
  #pendingRequest: PendingRequest | null = null;
  /** When the pending request was made, or its drain ended. */
  #waitingSinceUs = 0;
  #wasRunning = false;
  #blockNodes: unknown = null;
  #failure: DwcpError | null = null;

  constructor(vm: string, maxDowntimeMs: number, disks: readonly DomainDisk[]) {
    this.#vm = vm;
    this.#maxDowntimeMs = maxDowntimeMs;
    this.#disks = disks;
    this.#phases = new PhaseMachine(`the migration of the domain "${vm}"`, TRANSITIONS, 'ready');
  }

  get info(): MigrationInfo {
    return this.#rounds.info;
  }

  step(input: (DomainSourceInput | ProcessInput<Tag>) & { readonly nowUs: number }): Effects {
    // After an abort no answer may lead to a further call, which could pause the VM again.
    if (this.#phases.is('closed')) return [];
    switch (input.type) {
      case 'round':
        return this.#beginRound(input.nowUs);
      case 'stopAndCopy':
      case 'freezeForSwitchover':
        return this.#beginRequest(input.type, input.nowUs);
      case 'throttle':
        return this.#throttle.set(input.percent);
      case 'answer':
        return this.#onReply(input.tag, input.outcome, input.nowUs);
      case 'timer':
        return this.#onTimer(input.tag);
      case 'drained':
        return [...this.#rounds.onDrained(), ...this.#pollProgressSoon(input.nowUs)];
      case 'measured':
        return this.#rounds.onMeasurement(input.measurement);
      case 'returned': {
        const passed = attempt(() => this.#gate.push(input.bytes));
        return passed.ok ? writeReturn(passed.value) : this.#fail(passed.error);
      }
      case 'broke':
      case 'exited':
        return this.#fail(input.error);
      case 'event':
        return [];
      case 'close':
        this.#phases.enter('closed');
        return this.#throttle.lift();
      default:
        return unreachable(input);
    }
  }

  #beginRound(nowUs: number): Effects {
    if (this.#failure !== null) return [requestFailed('round', this.#failure)];
    return [...this.#startOnce(), ...this.#rounds.begin(nowUs), ...this.#pollProgressSoon(nowUs)];
  }

  #startOnce(): Effects {
    if (!this.#phases.is('ready')) return [];
    return this.#enter('checking', { type: 'readState', tag: 'checking' });
  }

  #beginRequest(request: PendingRequest, nowUs: number): Effects {
    if (this.#failure !== null) return [requestFailed(request, this.#failure)];
    this.#pendingRequest = request;
    if (request === 'freezeForSwitchover')
      return this.#disks.every(({ isReadOnly }) => isReadOnly)
        ? this.#freeze()
        : this.#checkDisks();
    this.#waitingSinceUs = nowUs;
    if (this.#phases.is('performed')) return this.#reportLastCopy(nowUs);
    const permission = writeReturn(this.#gate.open());
    if (!this.#phases.is('performing') || this.#rounds.hasQemuPausedVm)
      return [...permission, ...this.#startOnce()];
    // The throttle stays until the VM is paused: a fast guest refills the link in milliseconds.
    return [...permission, { type: 'readToEnd' }, setDowntimeLimit('lift', UNLIMITED_DOWNTIME_MS)];
  }

  /** libvirt's job blocks its own snapshots, but not one that is taken on QEMU's monitor. */
  #checkDisks(): Effects {
    return this.#enter(
      'listingNodes',
      execute('listingNodes', 'query-named-block-nodes', { flat: true }),
    );
  }

  #freeze(): Effects {
    return this.#enter('freezing', { type: 'freeze', tag: 'freezing' });
  }

  #onTimer(tag: Tag): Effects {
    if (tag === 'renewal') return this.#throttle.renew();
    const needsPolls = tag === 'watch' || this.#pendingRequest !== 'stopAndCopy';
    if (!this.#phases.is('performing') || this.#rounds.hasQemuPausedVm || !needsPolls) return [];
    return [tag === 'watch' ? { type: 'readState', tag } : execute(tag, 'query-migrate')];
  }

  #onReply(tag: Tag, outcome: Outcome<unknown>, nowUs: number): Effects {
    const isPerforming = this.#phases.is('performing');
    switch (tag) {
      case 'throttle':
        return this.#throttle.onReply(outcome);
      case 'renewal':
        return [];
      case 'lift':
        return outcome.ok || !isPerforming ? [] : this.#fail(outcome.error);
      case 'watch':
        return isPerforming ? this.#onPausePollReply(outcome) : [];
      case 'pauseCause':
        return outcome.ok && runStateOf(outcome.value) === 'paused' ? this.#onSuspended() : [];
      case 'recordingSuspend':
        return outcome.ok ? [] : this.#fail(outcome.error);
      case 'roundCounts':
        return this.#rounds.onCountersReply(outcome);
      case 'sample':
        return isPerforming ? [...this.#onSample(outcome), this.#nextProgressPoll(nowUs)] : [];
      default:
        if (!this.#phases.is(tag)) return [];
        return outcome.ok ? this.#advance(outcome.value, nowUs) : this.#fail(outcome.error);
    }
  }

  #onSample(query: Outcome<unknown>): Effects {
    const info = parseMigrationInfo(query.ok ? query.value : {});
    // Until QEMU's migration has begun, the answer has no counters.
    if (info.pass === 0) return [];
    this.#rounds.info = info;
    return this.#rounds.onPass(info.pass);
  }

  #pollProgressSoon(nowUs: number): Effects {
    if (!this.#rounds.isInRound) return [];
    this.#waitingSinceUs = nowUs;
    if (!this.#phases.is('performing')) return [];
    return [{ type: 'setTimer', tag: 'sample', afterMs: PROGRESS_POLL_INTERVAL_MS.min }];
  }

  #nextProgressPoll(nowUs: number): Effects[number] {
    const { min, max } = PROGRESS_POLL_INTERVAL_MS;
    const delayMs = Math.floor((POLL_DELAY_SHARE * (nowUs - this.#waitingSinceUs)) / 1000);
    const afterMs = this.#rounds.awaitsPass ? Math.min(max, Math.max(min, delayMs)) : max;
    return { type: 'setTimer', tag: 'sample', afterMs };
  }

  /** The session must learn of a pause early, because it then gives a broken link less time. */
  #onPausePollReply(state: Outcome<unknown>): Effects {
    const isPaused = state.ok && (state.value as DomainState).pausedBy === 'migration';
    if (!isPaused) return [this.#nextPausePoll()];
    // Nothing waits for the answer, because QEMU may give none until its stream has been read.
    const askCause = this.#wasRunning ? [execute<Tag>('pauseCause', 'query-status')] : [];
    return [...askCause, ...this.#throttle.lift(), ...this.#rounds.onQemuPaused()];
  }

  /** A switchover has a run state of its own, so `paused` is an operator's doing. */
  #onSuspended(): Effects {
    this.#wasRunning = false;
    const effects: Effects = [
      { type: 'suspended' },
      { type: 'recordRunning', tag: 'recordingSuspend', wasRunning: false },
    ];
    if (this.#phases.is('performing')) return effects;
    // The destination may already have been told to resume the VM.
    return [...effects, ...this.#fail(lateSuspendError(this.#vm))];
  }

  /** QEMU pauses the VM only when little is left to send, so until then fewer polls will do. */
  #nextPausePoll(): Effects[number] {
    const { min, max } = PAUSE_POLL_INTERVAL_MS;
    const earliestPauseMs = Math.floor(this.info.remainingBytes / QEMU_BYTES_PER_MS_MAX);
    return {
      type: 'setTimer',
      tag: 'watch',
      afterMs: Math.min(max, Math.max(min, earliestPauseMs)),
    };
  }

  #advance(answer: unknown, nowUs: number): Effects {
    switch (this.#phases.current) {
      case 'checking': {
        const { state, pausedBy } = answer as DomainState;
        const wasRunning = state === 'running' || state === 'asleep';
        this.#wasRunning = wasRunning;
        const record = { type: 'recordRunning', tag: 'recordingRunning', wasRunning } as const;
        const effects = this.#enter('recordingRunning', record);
        return pausedBy === 'migration' ? [{ type: 'suspended' }, ...effects] : effects;
      }
      case 'recordingRunning': {
        // A low limit keeps QEMU copying until dwcp, which knows the link, decides to switch over.
        const limitMs = this.#rounds.isInRound ? STREAM_DOWNTIME_LIMIT_MS : this.#maxDowntimeMs;
        return this.#enter('limiting', setDowntimeLimit('limiting', limitMs));
      }
      case 'limiting':
        return [
          ...this.#enter('performing', { type: 'perform', tag: 'performing' }),
          this.#nextPausePoll(),
          this.#nextProgressPoll(nowUs),
        ];
      case 'performing':
        return [
          ...this.#throttle.lift(),
          ...this.#enter('performed', { type: 'performed' }),
          ...this.#rounds.onQemuPaused(),
          ...this.#reportLastCopy(nowUs),
        ];
      case 'listingNodes':
        this.#blockNodes = answer;
        return this.#enter('checkingDisks', execute('checkingDisks', 'query-block'));
      case 'checkingDisks': {
        const error = unknownOverlayError(this.#disks, this.#blockNodes, answer);
        return error === null ? this.#freeze() : this.#fail(error);
      }
      case 'freezing':
        return this.#enter('confirming', { type: 'readState', tag: 'confirming' });
      default:
        if (!['paused', 'asleep'].includes((answer as DomainState).state))
          return this.#fail(vmStillRunningError(this.#vm));
        this.#pendingRequest = null;
        return this.#enter('frozen', requestSucceeded('freezeForSwitchover'));
    }
  }

  #reportLastCopy(nowUs: number): Effects {
    if (this.#pendingRequest === null) return [];
    this.#pendingRequest = null;
    const delivered = { nowUs, undeliveredBytes: 0 };
    const report = this.#rounds.buildRoundReport(this.#waitingSinceUs, delivered);
    return [requestSucceeded('stopAndCopy', { ...report, staysPaused: !this.#wasRunning })];
  }

  #enter(phase: Phase, effect: Effects[number]): Effects {
    this.#phases.enter(phase);
    return [effect];
  }

  /** A frozen QEMU needs neither stream nor job. Only the log may end its migration. */
  #fail(error: DwcpError): Effects {
    if (this.#phases.is('frozen', 'failed')) return [];
    this.#phases.enter('failed');
    this.#failure = error;
    if (this.#rounds.isInRound) return this.#rounds.fail(error);
    return [
      this.#pendingRequest === null
        ? { type: 'fail', error }
        : requestFailed(this.#pendingRequest, error),
    ];
  }
}

function lateSuspendError(vm: string): DwcpError {
  const what = `"${vm}" was paused just before its switchover`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'It stays paused. Migrate it again.',
  });
}

function writeReturn(bytes: Uint8Array): Effects {
  return bytes.length === 0 ? [] : [{ type: 'writeReturn', bytes }];
}

function setDowntimeLimit(tag: Tag, ms: number): QemuProcessEffect<Tag> {
  return execute(tag, 'migrate-set-parameters', { 'downtime-limit': Math.ceil(ms) });
}
