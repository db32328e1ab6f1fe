/**
 * The actor for the source of a migration. It performs the effects of the source's state machine
 * and publishes its status.
 */

import type { dwcp } from '#wire';
import type { OutgoingMigration, RoundReport } from '../../ports/hypervisor.ts';
import type { Digests, WriteSample } from '../../ports/memory.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import { parametersForAttempt } from '../../protocols/migration/page-space.ts';
import { ReturnPathReceiver } from '../../protocols/migration/return-log.ts';
import type { OperationWithoutResult } from '../../protocols/migration/source/types.ts';
import {
  type SourceEffect,
  type SourceInput,
  type SourceResult,
  SourceStateMachine,
} from '../../protocols/migration/source.ts';
import { isLive } from '../../protocols/migration/types.ts';
import type { FrozenCopyStatus } from '../../protocols/ownership/claim.ts';
import { pagesTransferId, transferIdsOf } from '../../protocols/vmm/transfer-ids.ts';
import { assert } from '../../util/assert.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../util/errors.ts';
import { runStepsWithoutClock } from '../../util/steps.ts';
import type { ActorContext } from '../host/system.ts';
import { failUnreadRequests } from '../host/unread.ts';
import { linkDownError } from '../link/errors.ts';
import {
  applyConvergenceMeasure,
  checkVolumesAfterFreeze,
  compareReceived,
  destroySource,
  preflight,
  reportIfGuestRunning,
  runPostcopy,
  stopForPostcopy,
  unfreeze,
} from './guest-operations.ts';
import { OutgoingRecordWrites } from './outgoing-record-writes.ts';
import { type HeldMigrationStage, holdStageOf, PendingCutovers } from './pending-cutovers.ts';
import { needsImmediateStatus } from './progress.ts';
import { returnPathGapError } from './session-errors.ts';
import {
  MigrationEffectRunner,
  migrationEndedError,
  type SessionCommand,
  type SessionLinkEvent,
  tooLateToCancelError,
} from './shell.ts';
import { MigrationSideDetacher } from './side-detacher.ts';
import { buildOutgoingOptions, type SourceSessionOptions } from './source-options.ts';
import { SourceReportBuilder } from './source-report.ts';
import { prepareAndOpenOutgoing } from './storage-handover.ts';
import { encodeMessage, sessionPath } from './wire.ts';
import { WriteMeter } from './write-meter.ts';

export type SourceMessage =
  | SessionCommand
  | { readonly type: 'input'; readonly input: SourceInput }
  | { readonly type: 'checked'; readonly outcome: Outcome<void> }
  | { readonly type: 'outgoing'; readonly outcome: Outcome<OutgoingMigration> }
  | { readonly type: 'measured'; readonly outcome: Outcome<RoundReport> }
  | {
      readonly type: 'writesSampled';
      readonly meter: WriteMeter;
      readonly outcome: Outcome<WriteSample>;
    }
  | { readonly type: 'sample' };

const PROGRESS_SAMPLE_INTERVAL_US = 200_000;
/**
 * A paused VM waits neither for other migrations on its link, nor for what earlier chunks owe to the
 * bandwidth limit. This much also covers the pages on their way when a QEMU pauses the VM unasked.
 */
const SWITCHOVER_URGENT_BYTES = 16 * 2 ** 20;

type Context = ActorContext<SourceMessage>;

export class SourceSession {
  readonly #options: SourceSessionOptions;
  readonly #machine: SourceStateMachine;
  readonly #effectRunner: MigrationEffectRunner<SourceMessage>;
  /**
   * Reassembles the bytes that the destination QEMU sends back (QEMU's return path). Null while no
   * outgoing migration is open; bytes that arrive then belong to the previous attempt.
   */
  #returnPathReceiver: ReturnPathReceiver | null = null;
  readonly #migrationSide = new MigrationSideDetacher();
  readonly #report: SourceReportBuilder;
  readonly #cutovers = new PendingCutovers();
  readonly #recordWrites = new OutgoingRecordWrites();
  #outgoing: OutgoingMigration | null = null;
  #transferIds: readonly number[] = [];
  /** Null while no outgoing migration is open, and if the VM may not be throttled. */
  #writeMeter: WriteMeter | null = null;
  /** The VM's ownership history as last passed to the state machine. */
  #ownershipHistory: VmHistory | null;
  #isFinished = false;
  #isDestinationAtLimit = false;

  constructor(options: SourceSessionOptions, context: Context) {
    const { parameters, from, link, isRestoredFrozen, isResumedPrecopy } = options;
    this.#options = options;
    this.#effectRunner = new MigrationEffectRunner(parameters.migrationId, link, options);
    const history = options.ownership.history(parameters.guestName);
    this.#ownershipHistory = history;
    const facts = { isLinkUp: link !== null, history, isFrozenProcessGone: options.guest === null };
    this.#machine = new SourceStateMachine({
      ...options,
      self: from,
      listEvents: () => options.ownership.events?.() ?? [],
      ...facts,
    });
    this.#report = new SourceReportBuilder(options, this.#machine, context.nowUs());
    if (isRestoredFrozen) reportIfGuestRunning(options, context);
    if (isRestoredFrozen || isResumedPrecopy || options.guest === null)
      this.#step({ type: 'start' }, context);
    else this.#preflight(context);
    context.setTimer('sample', context.nowUs() + PROGRESS_SAMPLE_INTERVAL_US, { type: 'sample' });
  }

  get copy(): FrozenCopyStatus {
    return this.#machine.copy;
  }

  get holdStage(): HeldMigrationStage | null {
    return holdStageOf(this.#machine);
  }

  stopped(): void {
    if (!this.#isFinished) this.#migrationSide.detach();
    this.#recordWrites.completeAllWaiters();
    this.#effectRunner.dropUnusedPrewrite();
  }

  receive(message: SourceMessage, context: Context): void {
    if (!this.#isFinished) this.#syncOwnershipHistory(context);
    if (this.#isFinished) {
      const fail = failUnreadRequests(() =>
        migrationEndedError(this.#options.parameters.migrationId),
      );
      return context.effect(() => fail(message));
    }
    switch (message.type) {
      case 'sample':
        if (this.#machine.hold)
          this.#step({ type: 'clock', wallMs: this.#options.wallMs() }, context);
        this.#publishStatus(context);
        this.#sampleWritesIfDue(context);
        return context.setTimer('sample', context.nowUs() + PROGRESS_SAMPLE_INTERVAL_US, message);
      case 'linkEvent':
        return this.#onLinkEvent(message.event, context);
      case 'checked':
        return this.#onPreflightDone(message.outcome, context);
      case 'outgoing':
        return this.#onOutgoingOpened(message.outcome, context);
      case 'measured': {
        const rates = this.#report.sampleRoundRates(context.nowUs());
        const writes = this.#writeMeter?.measured;
        return this.#step(
          { type: 'roundDone', outcome: message.outcome, ...rates, writes },
          context,
        );
      }
      case 'writesSampled':
        return this.#onWritesSampled(message, context);
      case 'cancel':
        return this.#cancel(message, context);
      case 'cutover':
        this.#cutovers.add(message.done);
        return this.#step({ type: 'cutover' }, context);
      case 'limitChanged':
        this.#step({ type: 'limitChanged', bytesPerSec: message.bytesPerSec }, context);
        return this.#recordWrites.afterPendingWrites(message.done, context);
      case 'applied':
      case 'discardCopy':
      case 'copyGone':
        return this.#step(message, context);
      case 'claimed': {
        this.#step(message, context);
        const outcome = succeeded(this.#machine.copyOutcomeAfterClaim);
        return context.effect(() => message.done(outcome));
      }
      case 'input':
        return this.#step(message.input, context);
    }
  }

  /**
   * Passes the VM's ownership history to the state machine if it has changed. This runs before
   * every message, so that a reply from the log is never judged against an outdated history.
   */
  #syncOwnershipHistory(context: Context): void {
    const { ownership, parameters } = this.#options;
    const history = ownership.history(parameters.guestName);
    if (history === this.#ownershipHistory) return;
    this.#ownershipHistory = history;
    const vm = ownership.get(parameters.guestName);
    this.#step({ type: 'history', history, vm }, context);
  }

  #sampleWritesIfDue(context: Context): void {
    const [meter, writes] = [this.#writeMeter, this.#outgoing?.writes];
    const { phase, hold } = this.#machine;
    const { link, migrationId } = this.#effectRunner;
    if (!link || phase !== 'precopy' || hold?.isHeld) return;
    const bytesPerSec = link.shares.claim(migrationId, context.nowUs());
    if (!writes || !meter?.onProgress(this.#report.progress, bytesPerSec, context.nowUs())) return;
    const done = context.completion<WriteSample>((outcome) => ({
      type: 'writesSampled',
      meter,
      outcome,
    }));
    context.effect(() => writes.sample(done));
  }

  #onWritesSampled(
    { meter, outcome }: SourceMessage & { type: 'writesSampled' },
    context: Context,
  ): void {
    const writes = this.#outgoing?.writes;
    const hasHotPages = meter === this.#writeMeter && meter.onSampled(outcome, context.nowUs());
    if (hasHotPages && this.#machine.round === 0) context.effect(() => writes?.deferHotPages());
  }

  #preflight(context: Context): void {
    const done = context.completion<void>((outcome) => ({ type: 'checked', outcome }));
    context.effect(() => preflight(this.#options, false, done));
  }

  #onPreflightDone(outcome: Outcome<void>, context: Context): void {
    // The migration was cancelled during the preflight check and is already ending.
    if (this.#machine.phase !== 'idle') return;
    if (outcome.ok) return this.#step({ type: 'start' }, context);
    this.#finish({ type: 'stayed', error: outcome.error }, context);
  }

  #cancel({ done, ...input }: SessionCommand & { type: 'cancel' }, context: Context): void {
    if (this.#machine.isPastNoReturn) {
      return context.effect(() =>
        done(failed(tooLateToCancelError(this.#options.parameters.migrationId))),
      );
    }
    this.#step(input, context);
    context.effect(() => done(succeeded(undefined)));
  }

  #onLinkEvent(event: SessionLinkEvent, context: Context): void {
    const returnBytes = event.type === 'envelope' ? event.envelope.returnBytes : null;
    if (returnBytes) return this.#onReturnBytes(returnBytes, context);
    for (const warning of event.type === 'envelope'
      ? this.#report.receivedWarnings.receiveReport(event.envelope)
      : [])
      context.effect(() => this.#options.log('warning', warning));
    const input = this.#effectRunner.inputForLinkEvent(event);
    if (input?.type === 'linkUp') this.#acknowledgeReturnBytes(context);
    if (input?.type === 'message' && input.message.type === 'prepareReply') {
      const { outcome } = input.message;
      this.#isDestinationAtLimit = !outcome.ok && outcome.error.code === 'ERR_DWCP_LIMIT';
    }
    if (input !== null) this.#step(input, context);
  }

  #onReturnBytes(piece: dwcp.ReturnBytes, context: Context): void {
    const outgoing = this.#outgoing;
    const returnPathReceiver = this.#returnPathReceiver;
    if (returnPathReceiver === null) return;
    const data = returnPathReceiver.take({
      offset: piece.offset,
      data: piece.data ?? EMPTY_BYTES,
    });
    if (data === null) {
      const error = returnPathGapError(this.#options.parameters.guestName, this.#options.to);
      return this.#step({ type: 'outgoingFailed', error }, context);
    }
    if (data.length === 0) return;
    context.effect(() => outgoing?.returnPath?.writeReturn(data));
    if (returnPathReceiver.takeDueAck()) this.#acknowledgeReturnBytes(context);
  }

  #acknowledgeReturnBytes(context: Context): void {
    const bytes = this.#returnPathReceiver?.deliveredBytes ?? 0;
    if (bytes === 0) return;
    const { migrationId } = this.#options.parameters;
    const path = sessionPath(migrationId);
    const returnTaken = { migrationId, bytes };
    context.effect(() => this.#effectRunner.sendEnvelope({ from: path, to: path, returnTaken }));
  }

  #onOutgoingOpened(outcome: Outcome<OutgoingMigration>, context: Context): void {
    if (outcome.ok) {
      this.#report.onOpened(outcome.value);
      this.#outgoing = outcome.value;
      if (this.#options.asked?.throttlePercentMax)
        this.#writeMeter = new WriteMeter(context.nowUs());
      this.#returnPathReceiver = new ReturnPathReceiver();
    }
    this.#step(
      { type: 'opened', outcome, handover: this.#options.guest?.handover?.steps },
      context,
    );
  }

  #step(input: SourceInput, context: Context): void {
    if (input.type === 'stored') this.#effectRunner.recordCompletedStore(input);
    if (input.type === 'stored' && input.token === 'outgoing')
      this.#onOutgoingRecordStored(input.outcome, context);
    const previousPhase = this.#machine.phase;
    const effects = this.#machine.step({ ...input, nowUs: context.nowUs() });
    const nextPhase = this.#machine.phase;
    this.#report.recordDowntimeIfOver(context.nowUs());
    for (const effect of effects) this.#perform(effect, context);
    const wasOutdatedMarkStored = input.type === 'stored' && input.token === 'outdated';
    if (
      (needsImmediateStatus(previousPhase, nextPhase) || wasOutdatedMarkStored) &&
      !this.#isFinished
    )
      this.#publishStatus(context);
  }

  #onOutgoingRecordStored(outcome: Outcome<void>, context: Context): void {
    this.#recordWrites.end(context);
    if (outcome.ok) return;
    const warning = `cannot save the migration for a restart of the agent: ${outcome.error.message}`;
    context.effect(() => this.#options.log('warning', warning));
  }

  #perform(effect: SourceEffect, context: Context): void {
    const outgoing = this.#outgoing;
    const done = (operation: OperationWithoutResult): Completion<void> =>
      context.completion((outcome) => toInputMessage({ type: 'done', operation, outcome }));
    switch (effect.type) {
      case 'openOutgoing':
        return this.#open(effect, context);
      case 'round': {
        const onRoundDone = context.completion<RoundReport>((outcome) => ({
          type: 'measured',
          outcome,
        }));
        return context.effect(() => requireOpened(outgoing).round(onRoundDone));
      }
      case 'askReceived': {
        const { firstPage, pageCount } = effect;
        const { migrationId } = this.#options.parameters;
        const key = outgoing?.pages?.pageHashKey ?? EMPTY_BYTES;
        const message = { type: 'heldRequest', firstPage, pageCount, key } as const;
        return context.effect(() =>
          this.#effectRunner.sendEnvelope(encodeMessage(migrationId, message)),
        );
      }
      case 'compareReceived': {
        const compared = context.completion<number>((outcome) =>
          toInputMessage({ type: 'compareReceived', outcome }),
        );
        return context.effect(() => compareReceived(requireOpened(outgoing), effect, compared));
      }
      case 'recheck': {
        const checked = context.completion<void>((outcome) =>
          toInputMessage({ type: 'rechecked', outcome }),
        );
        return context.effect(() => preflight(this.#options, true, checked));
      }
      case 'cutoverAnswered':
        this.#publishStatus(context);
        return this.#cutovers.answer(effect.outcome, context);
      case 'easeThrottle':
        return context.effect(() => outgoing?.throttle(effect.percent, () => {}));
      case 'help': {
        const onConvergenceMeasureApplied = context.completion<void>((outcome) =>
          toInputMessage({ type: 'helped', outcome }),
        );
        const dependencies = {
          ...this.#options,
          outgoing: requireOpened(outgoing),
          link: this.#effectRunner.link,
        };
        return applyConvergenceMeasure(
          effect.help,
          dependencies,
          onConvergenceMeasureApplied,
          context,
        );
      }
      case 'stopAndCopy': {
        const copied = context.completion<RoundReport>((outcome) =>
          toInputMessage({ type: 'copied', outcome }),
        );
        const [bulk, transferIds] = [this.#effectRunner.link?.bulk, this.#transferIds];
        context.effect(() => bulk?.expedite(transferIds, SWITCHOVER_URGENT_BYTES));
        return context.effect(() => requireOpened(outgoing).stopAndCopy(copied));
      }
      case 'flushStorage': {
        const onStorageFlushed = done('flushStorage');
        return context.effect(() => this.#options.guest?.handover?.flush(onStorageFlushed));
      }
      case 'storage':
        return context.effect(() => this.#options.guest?.handover?.[effect.step]());
      case 'freezeForSwitchover':
      case 'stopForPostcopy': {
        const onFrozen = checkVolumesAfterFreeze(
          this.#options,
          this.#report.receivedWarnings,
          done('freezeForSwitchover'),
        );
        if (effect.type === 'freezeForSwitchover')
          return context.effect(() => requireOpened(outgoing).freezeForSwitchover(onFrozen));
        return context.effect(() => stopForPostcopy(requireOpened(outgoing), onFrozen));
      }
      case 'postcopy': {
        const onPostcopyDone = done('postcopy');
        return context.effect(() => runPostcopy(this.#outgoing, this.#options, onPostcopyDone));
      }
      case 'digests': {
        const { firstPage, pageCount } = effect;
        const onDigests = context.completion<Digests>((outcome) =>
          toInputMessage({ type: 'digests', firstPage, outcome }),
        );
        return context.effect(() =>
          requireOpened(outgoing).digests(firstPage, pageCount, onDigests),
        );
      }
      case 'earlyDigests': {
        const { serial, firstPage, pageCount } = effect;
        const onDigests = context.completion<Digests>((outcome) =>
          toInputMessage({ type: 'earlyDigests', serial, outcome }),
        );
        return context.effect(() =>
          requireOpened(outgoing).digests(firstPage, pageCount, onDigests),
        );
      }
      case 'resend':
        return context.effect(() => {
          for (const run of effect.runs) requireOpened(outgoing).pages?.resend(...run);
        });
      case 'keepCopy': {
        const kept = context.completion<void>(() => toInputMessage({ type: 'copyKept' }));
        return context.effect(() => this.#options.onDifferenceFound(kept));
      }
      case 'abortGuest': {
        const aborted = done('abortGuest');
        this.#returnPathReceiver = null;
        return context.effect(() => requireOpened(outgoing).abort(aborted));
      }
      case 'unfreeze': {
        const onUnfrozen = done('unfreeze');
        return context.effect(() => unfreeze(this.#options, onUnfrozen));
      }
      case 'destroySource': {
        const onSourceDestroyed = done('destroySource');
        const steps = destroySource(this.#outgoing, this.#options, this.#machine.hasArrived);
        return context.effect(() => runStepsWithoutClock(steps, onSourceDestroyed));
      }
      case 'finished':
        return this.#finish(effect.result, context);
      case 'persist':
        if (effect.token === 'outgoing') this.#recordWrites.begin();
        return this.#effectRunner.perform(effect, context, toInputMessage);
      case 'forget':
        if (effect.token === 'forgetGuest' && this.#options.hasNewerVmProcess()) return;
        return this.#effectRunner.perform(effect, context, toInputMessage);
      default:
        return this.#effectRunner.perform(effect, context, toInputMessage);
    }
  }

  #open(
    { type: _, ...negotiatedOptions }: SourceEffect & { type: 'openOutgoing' },
    context: Context,
  ): void {
    const { guest } = this.#options;
    const parameters = parametersForAttempt(
      this.#options.parameters,
      negotiatedOptions.endpoint.attempt ?? 0,
    );
    this.#transferIds = isLive(parameters) ? transferIdsOf(parameters) : [];
    const link = this.#effectRunner.link;
    const onOpened = context.completion<OutgoingMigration>((outcome) => ({
      type: 'outgoing',
      outcome,
    }));
    const onFailure = context.listener<DwcpError>((error) =>
      toInputMessage({ type: 'outgoingFailed', error }),
    );
    const onWritten = context.listener<void>(() => toInputMessage({ type: 'written' }));
    if (guest === null || link === null) {
      return context.effect(() => onOpened(failed(linkDownError(this.#options.to))));
    }
    const options = {
      ...buildOutgoingOptions(this.#options, parameters),
      ...negotiatedOptions,
      link: link.bulk,
      onWritten: () => void onWritten(),
      onFailure: (error: DwcpError) => void onFailure(error),
    };
    const { pageSharingKey } = negotiatedOptions.endpoint;
    if (pageSharingKey !== undefined) {
      const transferId = pagesTransferId(parameters.transferId);
      context.effect(() => link.bulk.pageSharing?.use(transferId, pageSharingKey));
    }
    context.effect(() =>
      prepareAndOpenOutgoing(guest, parameters, options, this.#migrationSide.opening(onOpened)),
    );
  }

  #finish(result: SourceResult, context: Context): void {
    this.#isFinished = true;
    if (this.#outgoing !== null)
      context.effect(() => this.#options.guest?.handover?.onMigrationEnded());
    if (result.type !== 'moved') this.#cutovers.answer(failed(result.error), context);
    else if (result.isCopyKept) context.effect(() => this.#migrationSide.detach());
    const nowUs = context.nowUs();
    this.#report.sample(nowUs);
    const { migrationId } = this.#options.parameters;
    this.#effectRunner.link?.link.tell({ type: 'release', migrationId });
    const bulk = this.#effectRunner.link?.bulk;
    const receipt =
      result.type === 'moved' ? this.#report.receipt(result.verification, bulk, nowUs) : null;
    const willRequeue = result.type === 'stayed' && this.#willRequeue(result.error);
    const sessionResult = { result, receipt, willRequeue };
    const status = this.#report.status(sessionResult, nowUs);
    if (!willRequeue) context.effect(() => this.#options.publish(status));
    context.effect(() => this.#options.finished(succeeded(sessionResult)));
    context.stop(context.self);
  }

  /** Whether the busy destination refused the migration and it will be queued again. */
  #willRequeue(error: DwcpError | null): boolean {
    const isRefusal = error?.code === 'ERR_DWCP_LIMIT';
    return this.#isDestinationAtLimit && isRefusal && this.#options.mayWait === true;
  }

  #publishStatus(context: Context): void {
    if (this.#willRequeue(this.#machine.failure) || this.#machine.isMarkingFrozenCopyOutdated)
      return;
    this.#report.sample(context.nowUs());
    const status = this.#report.status(null, context.nowUs());
    context.effect(() => this.#options.publish(status));
  }
}

const EMPTY_BYTES = new Uint8Array(0);

function toInputMessage(input: SourceInput): SourceMessage {
  return { type: 'input', input };
}

function requireOpened(outgoing: OutgoingMigration | null): OutgoingMigration {
  assert(outgoing !== null, 'the outgoing migration was opened');
  return outgoing;
}
