/**
 * The source's state machine for one migration. The source may resume the VM at any time until it
 * has sent `fenced`, the message that the VM is frozen for switchover. From then on the VM runs
 * here again only if the applied log shows that the migration ended with this host as the owner:
 * never because of a timeout, a lost link or an error.
 *
 * The steps are in source/: precopy, fence, outcome, settlement. Verification runs before the fence
 * step in `strict` mode, and otherwise after the outcome. Until `fenced` is sent, abort.ts can end
 * any step and interruption.ts handles a broken link. hold.ts delays the end of pre-copy.
 */

import type { Interval } from '../../ports/placement.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import type { FrozenCopy } from '../ownership/claim.ts';
import { protocolViolation } from './errors.ts';
import { cancel, fail, peerGaveUp } from './source/abort.ts';
import { needsChoice, provesNeverRan } from './source/claimed-copy.ts';
import { askPeer, unconfirmed } from './source/confirmation.ts';
import { notPrepared, peerProgressed, peerStarted } from './source/early-start.ts';
import { fenceStored, guestFenced, storageFlushed } from './source/fence.ts';
import {
  abandonRecheck,
  appliedWhileHeld,
  clockRead,
  cutover,
  cutoverConfirmed,
  holdConfirmed,
  peerRechecked,
  rechecked,
  wake,
} from './source/hold.ts';
import type { HoldState } from './source/hold-state.ts';
import {
  graceOver,
  interrupted,
  interruptionOf,
  isOfLink,
  reattached,
} from './source/interruption.ts';
import {
  abortApplied,
  applied,
  ask,
  claimed,
  copyGone,
  doubt,
  foundRunning,
  historyChanged,
  outcomeTimedOut,
  restore,
  resumed,
} from './source/outcome.ts';
import { outdatedStored } from './source/outdated.ts';
import { broken, goOn, postcopyDone } from './source/postcopy.ts';
import {
  copied,
  helped,
  loaded,
  opened,
  prepareApplied,
  prepared,
  propose,
  proposePrepare,
  roundDone,
  written,
} from './source/precopy.ts';
import { receivedCompared, receivedPages, resume } from './source/reattach.ts';
import { storageReady } from './source/rounds.ts';
import { fenceForgotten, guestSettled, lingered } from './source/settlement.ts';
import { SourceState, timedOut, unreachablePeer } from './source/state.ts';
import type {
  PlainOperation,
  SourceEffect,
  SourceInput,
  SourceOptions,
  SourcePhase,
} from './source/types.ts';
import { compared, digested, isComparing, verificationFailed } from './source/verification.ts';
import type { MigrationMessage, Timed } from './types.ts';

export type {
  SourceEffect,
  SourceInput,
  SourceOperation,
  SourceOptions,
  SourcePhase,
  SourceResult,
  Verification,
} from './source/types.ts';

export class SourceMachine {
  readonly #state: SourceState;

  constructor(options: SourceOptions) {
    this.#state = new SourceState(options);
  }

  get phase(): SourcePhase {
    return this.#state.phase;
  }
  get round(): number {
    return this.#state.round;
  }
  get reason(): string {
    return this.#state.reason;
  }
  /** The progress text that describes a broken link; null while the link is up. */
  interruption(nowUs: number): string | null {
    return interruptionOf(this.#state, nowUs);
  }
  /** The number of agent restarts that this migration has survived. */
  get restarts(): number {
    return this.#state.restarts;
  }
  get receivedEqualPages(): number {
    return this.#state.receivedEqualPages;
  }
  /** The number of link interruptions that this migration has survived. */
  get cuts(): number {
    return this.#state.cuts;
  }
  get etaMs(): Interval | null {
    return this.#state.etaMs;
  }
  get remainingBytes(): number {
    return this.#state.remainingBytes;
  }
  /**
   * The measures tried so far to make pre-copy converge, such as throttling, as human-readable
   * text.
   */
  get ladderSteps(): readonly string[] {
    return this.#state.ladder.steps;
  }
  get hold(): Readonly<HoldState> | null {
    return this.#state.hold;
  }
  get predictedDowntimeMs(): number | null {
    return this.#state.predictedDowntimeMs;
  }
  get stoppedAtUs(): number | null {
    return this.#state.stoppedAtUs;
  }
  /** The VM switched hosts before all of its memory was at the destination. */
  get isPostcopy(): boolean {
    return this.#state.isPostcopy;
  }
  get differentPages(): number {
    return this.#state.differentPages;
  }
  get comparedPages(): number {
    return this.#state.comparedPages;
  }
  get failure(): DwcpError | null {
    return this.#state.failure;
  }
  get copy(): FrozenCopy {
    const { peerResumed, hasPeerFailed, isAwaitingChoice } = this.#state;
    if (peerResumed) return 'outdated';
    if (isAwaitingChoice) return 'undecided';
    if (needsChoice(this.#state)) return hasPeerFailed ? 'abandoned' : 'unknown';
    return hasPeerFailed ? 'last' : 'harmless';
  }
  /**
   * True while this host is recording on disk that its suspended process of the VM is outdated.
   * Callers must not report that the VM runs on the destination until that record is durable.
   */
  get isRecordingOutdated(): boolean {
    return this.#state.outdatedRecord === 'writing';
  }
  get isPastNoReturn(): boolean {
    return this.#state.isPastNoReturn;
  }

  step(input: Timed<SourceInput>): readonly SourceEffect[] {
    this.#state.begin(input.nowUs);
    if (this.#state.phase !== 'finished') take(this.#state, input);
    return this.#state.takeEffects();
  }
}

function take(state: SourceState, input: SourceInput): void {
  switch (input.type) {
    case 'start':
      return start(state);
    case 'message':
      return receive(state, input.message);
    case 'linkUp':
      return linkUp(state, input.peerRestarted);
    case 'linkDown':
      return linkDown(state, input.error, input.isRefusal ?? false);
    case 'timer':
      return timer(state, input.id);
    case 'stored':
      return stored(state, input.token, input.outcome);
    case 'opened':
      state.handover = input.handover ?? state.handover;
      return opened(state, input.outcome);
    case 'roundDone':
      return roundDone(state, input);
    case 'compareReceived':
      return receivedCompared(state, input.outcome);
    case 'helped':
      return helped(state, input.outcome);
    case 'copied':
      return copied(state, input.outcome);
    case 'written':
      return written(state);
    case 'done':
      return done(state, input.operation, input.outcome);
    case 'digests':
      return digested(state, input.firstPage, input.outcome);
    case 'outgoingFailed':
      return outgoingFailed(state, input.error);
    case 'cancel':
      return cancel(state, input.reason);
    case 'cutover':
      return cutover(state);
    case 'rechecked':
      return rechecked(state, input.outcome);
    case 'clock':
      return clockRead(state, input.wallMs);
    case 'discardCopy':
      return resumed(state, false);
    case 'proposed':
      if (input.token === 'prepare') return prepareApplied(state, input.outcome);
      if (input.token === 'cutover') return cutoverConfirmed(state, input.outcome);
      if (input.token === 'held') return holdConfirmed(state, input.outcome);
      return abortApplied(state, input.outcome);
    case 'applied':
      appliedWhileHeld(state, input.vm);
      return applied(state, input.vm);
    case 'claimed':
      state.mayResume ||= input.resumeCopy === true;
      return claimed(state, input.operator);
    case 'copyGone':
      return copyGone(state);
    case 'foundRunning':
      return foundRunning(state);
    case 'history':
      return historyChanged(state, input.history);
  }
}

function start(state: SourceState): void {
  assert(state.phase === 'idle', 'a migration starts once');
  if (state.options.isRestored) {
    restore(state);
    return historyChanged(state, state.history);
  }
  if (state.options.isResumed === true) return resume(state);
  propose(state);
}

function receive(state: SourceState, message: MigrationMessage): void {
  const { to } = state.options;
  switch (message.type) {
    case 'prepareReply':
      return prepared(state, message);
    case 'starting':
      return peerProgressed(state);
    case 'started':
      return peerStarted(state);
    case 'rechecked':
      return peerRechecked(state, message.serial, message.outcome);
    case 'heldPages':
      return receivedPages(state, message);
    case 'loaded':
      return loaded(state);
    case 'resumed':
      return resumed(state, message.isWhole);
    case 'verifyResult':
      return compared(state, message);
    case 'migrationFailed':
      return peerFailed(state, message.error);
    case 'abort':
      return fail(
        state,
        new DwcpError(
          'ERR_DWCP_CANCELLED',
          `the migration failed because the destination ${to} aborted: ${message.reason}`,
          {
            hint: 'Check the log of the destination host, then migrate again.',
          },
        ),
      );
    default: {
      // A source never expects this message. A confused peer harms only its own migration.
      const what = `${to} sent the unexpected message ${message.type} to a migration's source`;
      return fail(state, protocolViolation(what));
    }
  }
}

function outgoingFailed(state: SourceState, error: DwcpError): void {
  if (isOfLink(state, error)) return;
  if (state.phase === 'switching' || state.phase === 'postcopy') return broken(state, error);
  fail(state, error);
}

function peerFailed(state: SourceState, error: DwcpError): void {
  state.hasNeverRunThere ||= provesNeverRan(state, error);
  switch (state.phase) {
    case 'fenced':
      return doubt(state, error);
    case 'committed':
    case 'unconfirmed':
      state.hasPeerFailed = true;
      return unconfirmed(state, error.message);
    case 'switching':
    case 'postcopy':
      return broken(state, error);
    case 'verifying':
      return verificationFailed(state, error);
    default:
      return peerGaveUp(state, error);
  }
}

function done(state: SourceState, operation: PlainOperation, outcome: Outcome<void>): void {
  if (operation !== state.busy) return;
  state.busy = null;
  if (operation === 'flushStorage') return storageFlushed(state, outcome);
  if (operation === 'fence') return guestFenced(state, outcome);
  if (operation === 'postcopy') return postcopyDone(state, outcome);
  guestSettled(state, operation, outcome);
}

function stored(state: SourceState, token: string, outcome: Outcome<void>): void {
  if (token === 'fence') return fenceStored(state, outcome);
  if (token === 'outdated') return outdatedStored(state, outcome);
  if (token === 'forgetFence') return fenceForgotten(state, outcome);
}

function linkUp(state: SourceState, peerRestarted: boolean): void {
  state.linkIsUp = true;
  state.hasPeerForgotten ||= peerRestarted && state.isPastNoReturn;
  reattached(state, peerRestarted);
  if (state.phase === 'committed' || state.phase === 'unconfirmed') return askPeer(state);
  if (state.phase === 'switching' || state.phase === 'postcopy') return goOn(state);
  // The peer keeps the digests of received pages only in memory, so a restart loses them.
  if (state.phase === 'verifying' && peerRestarted) {
    verificationFailed(state, unreachablePeer(state.options.to));
  }
}

function linkDown(state: SourceState, error: DwcpError, isRefusal: boolean): void {
  state.linkIsUp = false;
  state.wasCutAfterFence ||= state.isPastNoReturn;
  if (state.phase === 'fenced') return doubt(state, error);
  if (state.phase === 'committed') return unconfirmed(state, error.message);
  if (state.phase === 'verifying') return verificationFailed(state, error);
  abandonRecheck(state, error);
  interrupted(state, error, isRefusal);
}

function timer(state: SourceState, id: string): void {
  const { to } = state.options;
  const isAsking = state.phase === 'preparing' || state.phase === 'reattaching';
  // Ignore this timeout while the link is down. The separate timer for reconnecting then decides
  // when to give up.
  if (id === 'prepare' && (isAsking || state.isPeerStarting) && state.cut === null) {
    return fail(state, notPrepared(state));
  }
  if (id === 'loaded' && state.phase === 'awaitLoaded') {
    return fail(state, timedOut(`${to} did not load "${state.options.terms.guestName}" in time`));
  }
  if (id === 'recheck')
    return abandonRecheck(state, timedOut(`${to} did not repeat its check in time`));
  if (id === 'flush' && state.busy === 'flushStorage') {
    return fail(
      state,
      timedOut("the source's storage did not take the VM's cached writes in time"),
    );
  }
  if (id === 'storage') return storageReady(state);
  if (id === 'linger') return lingered(state);
  if (id === 'pace') return wake(state);
  if (id === 'grace') return graceOver(state);
  if (id === 'propose') return proposePrepare(state);
  if (id === 'outcome') return outcomeTimedOut(state);
  if (id === 'ask') return ask(state);
  if (id === 'verify' && isComparing(state)) {
    verificationFailed(state, timedOut(`${to} did not finish the verification in time`));
  }
}
