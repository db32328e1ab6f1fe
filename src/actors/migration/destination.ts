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
  DestinationMachine,
  type DestinationResult,
  nameOf,
} from '../../protocols/migration/destination.ts';
import { ReturnLog, type ReturnPiece } from '../../protocols/migration/return-log.ts';
import type { MigrationTerms } from '../../protocols/migration/types.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';
import type { DestinationSessionOptions } from './destination-options.ts';
import { DestinationReport } from './destination-report.ts';
import { recheck, resumeLeft } from './guest-operations.ts';
import { onceWritable } from './handover.ts';
import { OpenEnd } from './open-end.ts';
import { ProgramCall } from './program.ts';
import { notReattachable, replacementLost, returnPathStalled } from './session-errors.ts';
import { type LinkNews, MigrationShell, type SessionCommand, tooLate } from './shell.ts';
import { descriptionOf } from './terms.ts';
import { sessionPath } from './wire.ts';

export type DestinationMessage =
  | SessionCommand
  | { readonly type: 'input'; readonly input: DestinationInput }
  | { readonly type: 'incoming'; readonly outcome: Outcome<IncomingGuest> }
  | Arrived;

interface Arrived {
  readonly type: 'running';
  readonly outcome: Outcome<Guest>;
  readonly state: GuestState;
}

type Context = ActorContext<DestinationMessage>;

export class DestinationSession {
  readonly #options: DestinationSessionOptions;
  readonly #machine: DestinationMachine;
  readonly #shell: MigrationShell<DestinationMessage>;
  readonly #end: OpenEnd;
  readonly #program: ProgramCall;
  #incoming: IncomingGuest | null = null;
  /** The VM process recovered after an agent restart, until `#incoming` takes it over. */
  #left: Guest | null;
  /**
   * The bytes that the destination QEMU sent back to the source (QEMU's return path), kept for
   * retransmission until they are acknowledged. Each new QEMU process gets a new buffer.
   */
  #returns = new ReturnLog();
  readonly #report: DestinationReport;
  #received: Guest | null = null;
  #isFinished = false;

  constructor(options: DestinationSessionOptions, context: Context) {
    const { migrationId, from, to, begin, link } = options;
    this.#options = options;
    this.#left = options.arrived;
    this.#end = new OpenEnd(options.arrived);
    this.#shell = new MigrationShell(migrationId, link, options);
    this.#program = new ProgramCall(options);
    const { needsPreparation } = this.#program;
    const machine = { migrationId, self: to, from, begin, needsPreparation };
    this.#machine = new DestinationMachine(machine);
    this.#report = new DestinationReport(options, this.#machine);
    this.#step({ type: 'start' }, context);
    // Pass in the VM's current ownership, because the migration's `prepare` entry in the replicated
    // log may have been applied before this session existed.
    const vm = options.ownership.get(this.#guestName);
    this.#step({ type: 'applied', vm }, context);
  }

  stopped(): void {
    this.#program.end();
    if (!this.#isFinished) this.#end.detach();
  }

  receive(message: DestinationMessage, context: Context): void {
    if (this.#isFinished) return;
    switch (message.type) {
      case 'news':
        return this.#news(message.news, context);
      case 'incoming':
        return this.#prepared(message.outcome, context);
      case 'running':
        return this.#running(message, context);
      case 'cancel':
        return this.#cancel(message.done, context);
      case 'applied':
        return this.#applied(message.vm, context);
      case 'cutover':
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
  #applied(news: VmOwnership | null, context: Context): void {
    const { migrationId, ownership } = this.#options;
    const isPrepare = news?.migration?.migrationId === migrationId;
    if (isPrepare) this.#step({ type: 'applied', vm: news }, context);
    this.#step({ type: 'applied', vm: ownership.get(this.#guestName) }, context);
  }

  #cancel(done: Completion<void>, context: Context): void {
    if (!this.#machine.isUndecided) {
      return context.effect(() => done(failed(tooLate(this.#options.migrationId))));
    }
    this.#step({ type: 'cancel' }, context);
    context.effect(() => done(succeeded(undefined)));
  }

  get #guestName(): string {
    return nameOf(this.#options.begin).guestName;
  }

  #news(news: LinkNews, context: Context): void {
    if (news.type === 'envelope') this.#onReturnPath(news.envelope, context);
    const input = this.#shell.translate(news);
    if (input === null) return;
    if (input.type === 'message' && input.message.type === 'roundDone') {
      this.#report.roundDone(input.message);
      this.#publish(null, context);
    }
    if (input.type === 'linkDown' && this.#report.isHeld) this.#publish(null, context);
    this.#step(input, context);
  }

  /**
   * Handles acknowledgements of QEMU's return-path bytes, and resends the unacknowledged bytes when
   * the source reconnects (`reattach`). The source sends its acknowledgement first.
   */
  #onReturnPath({ returnTaken, reattach }: dwcp.IEnvelope, context: Context): void {
    if (returnTaken && !this.#returns.taken(returnTaken.bytes ?? 0)) {
      const error = new DwcpError(
        'ERR_DWCP_PROTOCOL',
        `protocol error in a migration: the source ${this.#options.from} acknowledged more bytes than the destination QEMU of "${this.#guestName}" had sent back to it`,
        { hint: 'Check that both hosts run the same release of dwcp. Then migrate again.' },
      );
      return this.#step({ type: 'incomingFailed', error }, context);
    }
    if (!reattach) return;
    for (const piece of this.#returns.untaken()) context.effect(() => this.#sendReturn(piece));
  }

  #sayBack(data: Uint8Array): boolean {
    const piece = this.#returns.say(data);
    if (piece !== null) this.#sendReturn(piece);
    return piece !== null;
  }

  #sendReturn(piece: ReturnPiece): void {
    const { migrationId } = this.#options;
    const path = sessionPath(migrationId);
    const returnBytes = { migrationId, ...piece };
    this.#shell.sendEnvelope({ from: path, to: path, returnBytes });
  }

  #prepared(outcome: Outcome<IncomingGuest>, context: Context): void {
    if (outcome.ok) {
      this.#incoming = outcome.value;
      this.#shell.incoming = outcome.value;
      this.#left = null;
    }
    this.#step({ type: 'prepared', outcome }, context);
  }

  #running({ outcome, state }: Arrived, context: Context): void {
    const { epoch } = this.#machine;
    if (outcome.ok) this.#received = outcome.value;
    const reference: Outcome<GuestReference> = outcome.ok
      ? succeeded(outcome.value.reference)
      : failed(outcome.error);
    this.#step({ type: 'resumed', outcome: reference }, context);
    // Only now, so that the news for the source does not wait for the node's work.
    if (outcome.ok) context.effect(() => this.#options.received(outcome.value, epoch, state));
  }

  #step(input: DestinationInput, context: Context): void {
    if (input.type === 'stored') this.#shell.noteStored(input);
    const before = this.#machine.phase;
    const effects = this.#machine.step({ ...input, nowUs: context.nowUs() });
    for (const effect of effects) this.#perform(effect, context);
    if (before !== this.#machine.phase && !this.#isFinished) this.#publish(null, context);
  }

  #perform(effect: DestinationEffect, context: Context): void {
    const incoming = this.#incoming;
    switch (effect.type) {
      case 'askProgram':
        return this.#program.ask(context, toInput);
      case 'abandonProgram':
        return context.effect(() => this.#program.end());
      case 'prepareIncoming':
        return this.#prepare(effect.terms, context);
      case 'resumeIncoming':
        return this.#resumeIncoming(effect.terms, context);
      case 'hashReceived': {
        const { firstPage, pageCount, key } = effect;
        const done = context.completion<Uint8Array>((outcome) =>
          toInput({ type: 'hashReceived', firstPage, outcome }),
        );
        const { hashReceived } = prepared(incoming);
        if (hashReceived === undefined)
          return context.effect(() => done(failed(notReattachable())));
        return context.effect(() =>
          prepared(incoming).hashReceived?.(firstPage, pageCount, key, done),
        );
      }
      case 'recheck': {
        const done = context.completion<void>((outcome) =>
          toInput({ ...effect, type: 'rechecked', outcome }),
        );
        return context.effect(() => recheck(prepared(incoming), done));
      }
      case 'load': {
        const done = context.completion<void>((outcome) => toInput({ type: 'loaded', outcome }));
        return context.effect(() => prepared(incoming).loaded(done));
      }
      case 'resume':
        return this.#resume(context);
      case 'arrivePaused':
        return this.#arriveHeld(context);
      case 'discard': {
        const done = context.completion<void>((outcome) => toInput({ type: 'discarded', outcome }));
        const left = this.#left;
        if (left !== null) return context.effect(() => left.kill(done));
        return context.effect(() => prepared(incoming).discard(done));
      }
      case 'abandonStart':
        return context.effect(() => effect.slow.abandon?.());
      case 'digests': {
        const { firstPage, pageCount } = effect;
        const done = context.completion<Digests>((outcome) =>
          toInput({ type: 'digests', firstPage, outcome }),
        );
        return context.effect(() => this.#digests(firstPage, pageCount, done));
      }
      case 'finished':
        return this.#finish(effect.result, context);
      default:
        return this.#shell.perform(effect, context, toInput);
    }
  }

  #prepare(terms: MigrationTerms, context: Context): void {
    const { hypervisor } = this.#options;
    this.#returns = new ReturnLog();
    const done = context.completion<IncomingGuest>((outcome) => ({ type: 'incoming', outcome }));
    const options = this.#incomingOptions(terms, context);
    if (hypervisor === null || options === null) {
      const error = new DwcpError(
        'ERR_DWCP_UNSUPPORTED',
        `${this.#options.to} cannot run VMs of kind ${terms.guestKind}`,
        { hint: 'Choose another destination: dwcp host list' },
      );
      return context.effect(() => done(failed(error)));
    }
    context.effect(() => hypervisor.prepareIncoming(options, this.#end.opening(done)));
  }

  /** Reopens an interrupted migration. The old receiver is closed first, to stop late writes. */
  #resumeIncoming(terms: MigrationTerms, context: Context): void {
    const done = context.completion<IncomingGuest>((outcome) => ({ type: 'incoming', outcome }));
    const options = this.#incomingOptions(terms, context);
    const resume = (guest: Guest): void => {
      const { hypervisor } = this.#options;
      if (hypervisor === null || options === null) return done(failed(notReattachable()));
      const opening = this.#end.opening(done);
      if (guest.resumeIncoming !== undefined) return guest.resumeIncoming(options, opening);
      this.#returns = new ReturnLog();
      hypervisor.prepareIncoming({ ...options, former: guest }, opening);
    };
    const left = this.#left;
    if (left !== null) return context.effect(() => resume(left));
    const { suspend } = prepared(this.#incoming);
    if (suspend === undefined) return context.effect(() => done(failed(notReattachable())));
    context.effect(() =>
      this.#incoming?.suspend?.((guest) => (guest.ok ? resume(guest.value) : done(guest))),
    );
  }

  #incomingOptions(terms: MigrationTerms, context: Context): IncomingOptions | null {
    const onFailure = context.listener<DwcpError>((error) =>
      toInput({ type: 'incomingFailed', error }),
    );
    const tell = context.listener<DestinationInput>(toInput);
    // Fail the migration if our mailbox refuses news of a process, because the stored record of the
    // incoming VM would otherwise name none, or a dead one.
    const onProcess = (input: DestinationInput): void => {
      if (tell(input) !== 'accepted') void onFailure(replacementLost());
    };
    const link = this.#shell.link;
    if (link === null) return null;
    const { migrationId, transferId, epoch, verify, digestKey = null } = terms;
    return {
      migrationId,
      transferId,
      epoch,
      verify,
      digestKey,
      link: link.bulk,
      description: descriptionOf(terms, this.#options),
      mayPostcopy: terms.allowPostcopy,
      onFailure: (error) => void onFailure(error),
      onProgress: (slow) => void tell({ type: 'incomingProgress', slow }),
      onStarted: (reference) => onProcess({ type: 'incomingStarted', reference }),
      onReplaced: (reference, reason) => onProcess({ type: 'incomingReplaced', reference, reason }),
      onReturn: (data) => {
        if (!this.#sayBack(data)) void onFailure(returnPathStalled());
      },
    };
  }

  /** Resumes the received VM. The log must already have committed the migration. */
  #resume(context: Context): void {
    const done = this.#arrival('running', context);
    const left = this.#left;
    context.effect(() => (left ? resumeLeft(left, done) : prepared(this.#incoming).resume(done)));
  }

  /**
   * After the migration is committed, takes over the VM and leaves it paused. A VM that does not
   * support this is resumed.
   */
  #arriveHeld(context: Context): void {
    const arrived = this.#left ?? prepared(this.#incoming);
    if (arrived.arrivePaused === undefined) return this.#resume(context);
    const done = this.#arrival('paused', context);
    context.effect(() => arrived.arrivePaused?.(done));
  }

  #arrival(state: GuestState, context: Context): Completion<Guest> {
    const done = context.completion<Guest>((outcome) => ({ type: 'running', outcome, state }));
    return onceWritable((text) => this.#options.log('warning', text), done);
  }

  #digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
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
    context.effect(() => this.#received?.handover?.ended());
    this.#publish(result, context);
    context.effect(() => this.#options.finished(succeeded(result)));
    context.stop(context.self);
  }

  #publish(result: DestinationResult | null, context: Context): void {
    const status = this.#report.status(result, this.#shell.link !== null);
    context.effect(() => this.#options.publish(status));
  }
}

function toInput(input: DestinationInput): DestinationMessage {
  return { type: 'input', input };
}

function prepared(incoming: IncomingGuest | null): IncomingGuest {
  assert(incoming !== null, 'the incoming guest was prepared');
  return incoming;
}
