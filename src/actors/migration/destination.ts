/**
 * The actor for the destination of a migration. It performs the effects of the destination's state
 * machine and publishes its status.
 */

import type { dwcp } from '#wire';
import type {
  Guest,
  GuestReference,
  GuestState,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import type { Digests } from '../../ports/memory.ts';
import type { VmOwnership } from '../../ports/ownership/types.ts';
import {
  type DestinationEffect,
  type DestinationInput,
  type DestinationResult,
  DestinationStateMachine,
  vmNameAndEpoch,
} from '../../protocols/migration/destination.ts';
import {
  type ReturnPathPiece,
  ReturnPathSendBuffer,
} from '../../protocols/migration/return-log.ts';
import type { MigrationParameters } from '../../protocols/migration/types.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';
import type { DestinationSessionOptions } from './destination-options.ts';
import { DestinationStatusBuilder } from './destination-status.ts';
import { EmbedderPreparation } from './embedder-preparation.ts';
import { resumeRecoveredGuest } from './guest-operations.ts';
import { guestDescriptionOf } from './parameters.ts';
import {
  missedQemuStartError,
  notReattachableError,
  returnPathStalledError,
} from './session-errors.ts';
import {
  MigrationEffectRunner,
  type SessionCommand,
  type SessionLinkEvent,
  tooLateToCancelError,
} from './shell.ts';
import { MigrationSideDetacher } from './side-detacher.ts';
import { deferUntilDisksWritable } from './storage-handover.ts';
import { sessionPath } from './wire.ts';

export type DestinationMessage =
  | SessionCommand
  | { readonly type: 'input'; readonly input: DestinationInput }
  | { readonly type: 'incoming'; readonly outcome: Outcome<IncomingGuest> }
  | GuestArrivedMessage;

interface GuestArrivedMessage {
  readonly type: 'running';
  readonly outcome: Outcome<Guest>;
  readonly state: GuestState;
}

type Context = ActorContext<DestinationMessage>;

export class DestinationSession {
  readonly #options: DestinationSessionOptions;
  readonly #machine: DestinationStateMachine;
  readonly #effectRunner: MigrationEffectRunner<DestinationMessage>;
  readonly #migrationSide: MigrationSideDetacher;
  readonly #embedderPreparation: EmbedderPreparation;
  #incoming: IncomingGuest | null = null;
  /** The VM process recovered after an agent restart, until `#incoming` takes it over. */
  #recoveredGuest: Guest | null;
  /**
   * The bytes that the destination QEMU sent back to the source (QEMU's return path), kept for
   * retransmission until they are acknowledged. Each new QEMU process gets a new buffer.
   */
  #returnPathBuffer = new ReturnPathSendBuffer();
  readonly #statusBuilder: DestinationStatusBuilder;
  #receivedGuest: Guest | null = null;
  #isFinished = false;

  constructor(options: DestinationSessionOptions, context: Context) {
    const { migrationId, from, to, begin, link } = options;
    this.#options = options;
    this.#recoveredGuest = options.recoveredGuest;
    this.#migrationSide = new MigrationSideDetacher(options.recoveredGuest);
    this.#effectRunner = new MigrationEffectRunner(migrationId, link, options);
    this.#embedderPreparation = new EmbedderPreparation(options);
    const { needsPreparation } = this.#embedderPreparation;
    const machine = {
      migrationId,
      self: to,
      from,
      startCause: begin,
      needsEmbedderPreparation: needsPreparation,
      bootId: options.bootId,
      shouldBootLostArrival: options.shouldBootLostArrival,
    };
    this.#machine = new DestinationStateMachine(machine);
    this.#statusBuilder = new DestinationStatusBuilder(options, this.#machine);
    this.#step({ type: 'start' }, context);
    // Pass in the VM's current ownership, because the migration's `prepare` entry in the replicated
    // log may have been applied before this session existed.
    const vm = options.ownership.get(this.#guestName);
    this.#step({ type: 'applied', vm }, context);
  }

  stopped(): void {
    this.#embedderPreparation.end();
    if (!this.#isFinished) this.#migrationSide.detach();
    this.#effectRunner.dropUnusedPrewrite();
  }

  get isBeingVerified(): boolean {
    return this.#machine.isBeingVerified;
  }

  receive(message: DestinationMessage, context: Context): void {
    if (this.#isFinished) return;
    switch (message.type) {
      case 'linkEvent':
        return this.#onLinkEvent(message.event, context);
      case 'incoming':
        return this.#onPrepared(message.outcome, context);
      case 'running':
        return this.#onGuestArrived(message, context);
      case 'cancel':
        return this.#cancel(message.done, context);
      case 'applied':
        return this.#onOwnershipApplied(message.vm, context);
      case 'cutover':
      case 'limitChanged':
      case 'discardCopy':
      case 'copyGone':
      case 'claimed':
        // These affect only source sessions. Whether an incoming VM may run is decided by the
        // migration's commit entry in the replicated log.
        return;
      case 'input':
        return this.#step(message.input, context);
    }
  }

  /**
   * Handles an ownership notification. It was queued in the node's mailbox, so it may predate this
   * session, and such an old state would look like an abort. The notification is therefore used
   * only to learn of the `prepare` entry, and the current state is read for everything else.
   */
  #onOwnershipApplied(event: VmOwnership | null, context: Context): void {
    const { migrationId, ownership } = this.#options;
    const isPrepare = event?.migration?.migrationId === migrationId;
    if (isPrepare) this.#step({ type: 'applied', vm: event }, context);
    this.#step({ type: 'applied', vm: ownership.get(this.#guestName) }, context);
  }

  #cancel(done: Completion<void>, context: Context): void {
    if (!this.#machine.canAbortLocally) {
      return context.effect(() => done(failed(tooLateToCancelError(this.#options.migrationId))));
    }
    this.#step({ type: 'cancel' }, context);
    context.effect(() => done(succeeded(undefined)));
  }

  get #guestName(): string {
    return vmNameAndEpoch(this.#options.begin).guestName;
  }

  #onLinkEvent(event: SessionLinkEvent, context: Context): void {
    if (event.type === 'envelope') this.#onReturnPathAckOrReattach(event.envelope, context);
    const input = this.#effectRunner.inputForLinkEvent(event);
    if (input === null) return;
    if (input.type === 'message' && input.message.type === 'roundDone') {
      // The switchover may follow any round. The cutover of a held migration wakes the log itself.
      if (!this.#statusBuilder.isHeld) context.effect(() => this.#options.ownership.wake?.());
      this.#statusBuilder.recordRoundDone(input.message);
      this.#publishStatus(null, context);
    }
    if (input.type === 'linkDown' && this.#statusBuilder.isHeld) this.#publishStatus(null, context);
    this.#step(input, context);
  }

  /**
   * Handles acknowledgements of QEMU's return-path bytes, and resends the unacknowledged bytes when
   * the source reconnects (`reattach`). The source sends its acknowledgement first.
   */
  #onReturnPathAckOrReattach({ returnTaken, reattach }: dwcp.Envelope, context: Context): void {
    // An earlier agent sent the bytes, and the transfer is over.
    if (this.#options.begin.type === 'arrived') return;
    if (returnTaken && !this.#returnPathBuffer.acknowledge(returnTaken.bytes)) {
      const error = new DwcpError(
        'ERR_DWCP_PROTOCOL',
        `protocol error in a migration: the source ${this.#options.from} acknowledged more bytes than the destination QEMU of "${this.#guestName}" had sent back to it`,
        { hint: 'Check that both hosts run the same release of dwcp. Then migrate again.' },
      );
      return this.#step({ type: 'incomingFailed', error }, context);
    }
    if (!reattach) return;
    for (const piece of this.#returnPathBuffer.unacknowledgedPieces())
      context.effect(() => this.#sendReturnPathPiece(piece));
  }

  #sendReturnBytes(data: Uint8Array): boolean {
    const piece = this.#returnPathBuffer.append(data);
    if (piece !== null) this.#sendReturnPathPiece(piece);
    return piece !== null;
  }

  #sendReturnPathPiece(piece: ReturnPathPiece): void {
    const { migrationId } = this.#options;
    const path = sessionPath(migrationId);
    const returnBytes = { migrationId, ...piece };
    this.#effectRunner.sendEnvelope({ from: path, to: path, returnBytes });
  }

  #onPrepared(outcome: Outcome<IncomingGuest>, context: Context): void {
    if (outcome.ok) {
      this.#incoming = outcome.value;
      this.#effectRunner.incoming = outcome.value.vmm;
      this.#recoveredGuest = null;
    }
    this.#step({ type: 'prepared', outcome }, context);
  }

  #onGuestArrived({ outcome, state }: GuestArrivedMessage, context: Context): void {
    const { epoch, headStartUs } = this.#machine;
    if (outcome.ok) this.#receivedGuest = outcome.value;
    const reference: Outcome<GuestReference> = outcome.ok
      ? succeeded(outcome.value.reference)
      : failed(outcome.error);
    this.#step({ type: 'resumed', outcome: reference }, context);
    if (!outcome.ok) return;
    const received = { guest: outcome.value, epoch, state, headStartUs };
    // Only now, so that the news for the source does not wait for the node's work.
    context.effect(() => this.#options.onGuestReceived(received));
    context.effect(() => this.#incoming?.vmm?.lendPages?.());
  }

  #step(input: DestinationInput, context: Context): void {
    if (input.type === 'stored') this.#effectRunner.recordCompletedStore(input);
    const before = this.#machine.phase;
    const effects = this.#machine.step({ ...input, nowUs: context.nowUs() });
    for (const effect of effects) this.#perform(effect, context);
    if (before !== this.#machine.phase && !this.#isFinished) this.#publishStatus(null, context);
  }

  #perform(effect: DestinationEffect, context: Context): void {
    const incoming = this.#incoming;
    switch (effect.type) {
      case 'askProgram':
        return this.#embedderPreparation.request(context, toInputMessage);
      case 'abandonProgram':
        return context.effect(() => this.#embedderPreparation.end());
      case 'prepareIncoming':
        return this.#prepare(effect.parameters, context);
      case 'resumeIncoming':
        return this.#reopenIncoming(effect.parameters, context);
      case 'hashReceived': {
        const { firstPage, pageCount, key } = effect;
        const done = context.completion<Uint8Array>((outcome) =>
          toInputMessage({ type: 'hashReceived', firstPage, outcome }),
        );
        const { pages } = requirePrepared(incoming);
        if (!pages) return context.effect(() => done(failed(notReattachableError())));
        return context.effect(() => pages.hashReceived(firstPage, pageCount, key, done));
      }
      case 'recheck': {
        const done = context.completion<void>((outcome) =>
          toInputMessage({ ...effect, type: 'rechecked', outcome }),
        );
        const { vmm } = requirePrepared(incoming);
        if (!vmm) return context.effect(() => done(succeeded(undefined)));
        return context.effect(() => vmm.recheckAdmission(done));
      }
      case 'load': {
        const done = context.completion<void>((outcome) =>
          toInputMessage({ type: 'loaded', outcome }),
        );
        return context.effect(() => requirePrepared(incoming).loaded(done));
      }
      case 'resume':
        return this.#resume(context);
      case 'arrivePaused':
        return this.#takeOverGuestPaused(context);
      case 'discard': {
        const done = context.completion<void>((outcome) =>
          toInputMessage({ type: 'discarded', outcome }),
        );
        const recoveredGuest = this.#recoveredGuest;
        if (recoveredGuest !== null) return context.effect(() => recoveredGuest.kill(done));
        return context.effect(() => requirePrepared(incoming).discard(done));
      }
      case 'pauseForDifference':
        return context.effect(this.#options.onDifferenceFound);
      case 'abandonStart':
        return context.effect(() => effect.slowProcess.abandon?.());
      case 'digests': {
        const { firstPage, pageCount } = effect;
        const done = context.completion<Digests>((outcome) =>
          toInputMessage({ type: 'digests', firstPage, outcome }),
        );
        return context.effect(() => this.#readPageDigests(firstPage, pageCount, done));
      }
      case 'earlyDigests': {
        const { block, pageCount } = effect;
        const done = context.completion<Digests>((outcome) =>
          toInputMessage({ type: 'earlyDigests', block, outcome }),
        );
        return context.effect(() => this.#readPageDigests(block.firstPage, pageCount, done));
      }
      case 'finished':
        return this.#finish(effect.result, context);
      default:
        return this.#effectRunner.perform(effect, context, toInputMessage);
    }
  }

  #prepare(parameters: MigrationParameters, context: Context): void {
    const { hypervisor } = this.#options;
    this.#returnPathBuffer = new ReturnPathSendBuffer();
    const done = context.completion<IncomingGuest>((outcome) => ({ type: 'incoming', outcome }));
    const options = this.#incomingOptions(parameters, context);
    if (hypervisor === null || options === null) {
      const error = new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        `${this.#options.to} cannot run VMs of kind ${parameters.guestKind}`,
        { hint: 'Choose another destination: dwcp host list' },
      );
      return context.effect(() => done(failed(error)));
    }
    context.effect(() => hypervisor.prepareIncoming(options, this.#migrationSide.opening(done)));
  }

  /** Reopens an interrupted migration. The old receiver is closed first, to stop late writes. */
  #reopenIncoming(parameters: MigrationParameters, context: Context): void {
    const done = context.completion<IncomingGuest>((outcome) => ({ type: 'incoming', outcome }));
    const options = this.#incomingOptions(parameters, context);
    const resume = (guest: Guest): void => {
      const { hypervisor } = this.#options;
      if (hypervisor === null || options === null) return done(failed(notReattachableError()));
      const onOpened = this.#migrationSide.opening(done);
      this.#returnPathBuffer = new ReturnPathSendBuffer();
      hypervisor.prepareIncoming({ ...options, former: guest }, onOpened);
    };
    const recoveredGuest = this.#recoveredGuest;
    if (recoveredGuest !== null) return context.effect(() => resume(recoveredGuest));
    const { pages } = requirePrepared(this.#incoming);
    if (!pages) return context.effect(() => done(failed(notReattachableError())));
    context.effect(() => pages.suspend((guest) => (guest.ok ? resume(guest.value) : done(guest))));
  }

  #incomingOptions(parameters: MigrationParameters, context: Context): IncomingOptions | null {
    const onFailure = context.listener<DwcpError>((error) =>
      toInputMessage({ type: 'incomingFailed', error }),
    );
    const tell = context.listener<DestinationInput>(toInputMessage);
    // Fail the migration if our mailbox refuses news of a process, because the stored record of the
    // incoming VM would otherwise name none, or a dead one.
    const reportProcessChange = (input: DestinationInput): void => {
      if (tell(input) !== 'accepted') void onFailure(missedQemuStartError());
    };
    const link = this.#effectRunner.link;
    if (link === null) return null;
    const { migrationId, transferId, epoch, verify, digestKey } = parameters;
    assert(digestKey !== undefined, 'the core refuses a migration without a digest key');
    return {
      migrationId,
      transferId,
      epoch,
      verify,
      digestKey,
      link: link.bulk,
      description: guestDescriptionOf(parameters, this.#options.from, this.#options),
      mayPostcopy: parameters.allowPostcopy,
      onFailure: (error) => void onFailure(error),
      onProgress: (slowProcess) => void tell({ type: 'incomingProgress', slowProcess }),
      onStarted: (reference) => reportProcessChange({ type: 'incomingStarted', reference }),
      onReplaced: (reference, reason) =>
        reportProcessChange({ type: 'incomingReplaced', reference, reason }),
      onReturnPathBytes: (data) => {
        if (!this.#sendReturnBytes(data)) void onFailure(returnPathStalledError());
      },
    };
  }

  /** Resumes the received VM. The log must already have committed the migration. */
  #resume(context: Context): void {
    const done = this.#arrivalCompletion('running', context);
    const recoveredGuest = this.#recoveredGuest;
    context.effect(() =>
      recoveredGuest
        ? resumeRecoveredGuest(recoveredGuest, done)
        : requirePrepared(this.#incoming).resume(done),
    );
  }

  /**
   * After the migration is committed, takes over the VM and leaves it paused. A VM that does not
   * support this is resumed.
   */
  #takeOverGuestPaused(context: Context): void {
    const { vmm } = this.#recoveredGuest ?? requirePrepared(this.#incoming);
    if (!vmm) return this.#resume(context);
    const done = this.#arrivalCompletion('paused', context);
    context.effect(() => vmm.arrivePaused(done));
  }

  #arrivalCompletion(state: GuestState, context: Context): Completion<Guest> {
    const done = context.completion<Guest>((outcome) => ({ type: 'running', outcome, state }));
    return deferUntilDisksWritable((text) => this.#options.log('warning', text), done);
  }

  #readPageDigests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    if (this.#incoming !== null) return this.#incoming.digests(firstPage, pageCount, done);
    done(
      failed(
        new DwcpError(
          'ERR_DWCP_CLOSED',
          `cannot verify that the memory of "${this.#guestName}" arrived intact: the agent of ${this.#options.to} restarted and lost the checksums of the pages it had received`,
          { hint: 'Only the verification of memory is missing. Check the VM with: dwcp vm list' },
        ),
      ),
    );
  }

  #finish(result: DestinationResult, context: Context): void {
    this.#isFinished = true;
    context.effect(() => this.#receivedGuest?.handover?.onMigrationEnded());
    this.#publishStatus(result, context);
    context.effect(() => this.#options.onFinished(succeeded(result)));
    context.stop(context.self);
  }

  #publishStatus(result: DestinationResult | null, context: Context): void {
    const status = this.#statusBuilder.status(result, this.#effectRunner.link !== null);
    context.effect(() => this.#options.publishStatus(status));
  }
}

function toInputMessage(input: DestinationInput): DestinationMessage {
  return { type: 'input', input };
}

function requirePrepared(incoming: IncomingGuest | null): IncomingGuest {
  assert(incoming !== null, 'the incoming guest was prepared');
  return incoming;
}
