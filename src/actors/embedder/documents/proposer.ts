/**
 * Proposes this host's calls on documents to the replicated log, one batch at a time.
 *
 *   idle -> due -> proposing -> idle
 *
 * A batch of reads needs no entry in the log, if a quorum confirms the leader instead.
 * A batch is proposed without a time limit, so that abandoned batches cannot pile up in the engine.
 * It is held back while there is no leader, so that a call that times out then is never applied.
 */

import type { DocumentWrite, WriteResult } from '../../../ports/ownership/collections.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import { CallQueue, type QueuedCall } from '../../../protocols/ownership/collections/call-queue.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { changeRejectedError } from '../../consensus/change-errors.ts';
import type { ActorContext, ActorHost, ActorRef } from '../../host/system.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { PeerEvent } from '../../router.ts';
import { noTransactionsError } from './errors.ts';

export interface DocumentCall extends QueuedCall {
  /** Called once this host has applied the call's batch. There is a result for each write. */
  readonly done: Completion<readonly WriteResult[]>;
}

type Message =
  | PeerEvent
  | { readonly type: 'due' }
  | { readonly type: 'confirmed'; readonly outcome: Outcome<boolean> }
  | { readonly type: 'answered'; readonly outcome: Outcome<OwnershipAnswer> };

type Context = ActorContext<Message>;
type CallOutcome = Outcome<readonly WriteResult[]>;

const LEASE_LOST_RESULT: WriteResult = { verdict: 'leaseLost', revision: 0 };
const BATCH_RETRY_US = 20_000;
const MAILBOX_LIMIT = 1024;

export class DocumentProposer {
  readonly actor: ActorRef<Message>;
  readonly #dependencies: ProtocolDependencies;
  readonly #queue = new CallQueue<DocumentCall>((writes) => this.#isSupported(writes));
  /**
   * No earlier write of this host can still take effect. Only an applied batch proves that, at the
   * start and after a failure.
   */
  #areWritesSettled = false;
  #phase: 'idle' | 'due' | 'proposing' = 'idle';

  constructor(host: ActorHost, dependencies: ProtocolDependencies) {
    this.#dependencies = dependencies;
    this.actor = host.spawn<null, Message>({
      name: 'documents',
      mailboxLimit: MAILBOX_LIMIT,
      initialState: () => null,
      behavior: (_, message, context) => {
        if (message.type === 'answered') this.#onProposalAnswer(message.outcome, context);
        else if (message.type === 'confirmed') this.#onConfirmation(message.outcome, context);
        // Any message will do, because `due` is lost if news of links has filled the mailbox.
        else if (this.#phase === 'due') this.#propose(context);
        return null;
      },
    });
  }

  /** Returns false if too many calls are waiting. */
  submit(call: DocumentCall): boolean {
    if (!this.#queue.add(call)) return false;
    if (this.#phase !== 'idle') return true;
    this.#phase = 'due';
    this.actor.tell({ type: 'due' });
    return true;
  }

  withdraw(call: DocumentCall): void {
    this.#queue.withdraw(call);
  }

  /** Why no batch can be proposed now, or null. */
  obstacle(): string | null {
    const { ownership, applied } = this.#dependencies;
    const { leader, problem } = ownership.group();
    if (leader === null) return problem ?? 'the cluster has no leader';
    if (ownership.hasCaughtUp?.() === false) return 'this host is still catching up with the log';
    if (applied.machine.format.hasCollections) return null;
    const hosts = applied.machine.upgrade.hostsBlockingUpgrade().join(', ') || 'every host';
    return `documents are not available until dwcp 0.4.0 or later has run on ${hosts}`;
  }

  #isSupported(writes: readonly DocumentWrite[]): boolean {
    return this.#dependencies.applied.machine.upgrade.supportsWrites(writes);
  }

  #propose(context: Context): void {
    if (this.#queue.isEmpty) {
      this.#phase = 'idle';
      return;
    }
    if (this.obstacle() !== null) return this.#retry(context);
    this.#phase = 'proposing';
    const { ownership } = this.#dependencies;
    const isRead = this.#areWritesSettled && this.#queue.open().writes.length === 0;
    if (!isRead || ownership.confirmCurrent === undefined) return this.#proposeToLog(context);
    const done = context.completion<boolean>((outcome) => ({ type: 'confirmed', outcome }));
    context.effect(() => ownership.confirmCurrent?.(done));
  }

  #onConfirmation(outcome: Outcome<boolean>, context: Context): void {
    if (outcome.ok && outcome.value) this.#succeed([], context);
    else this.#proposeToLog(context);
  }

  #proposeToLog(context: Context): void {
    this.#areWritesSettled = false;
    const { self: host, group, ownership } = this.#dependencies;
    const { sequence, writes } = this.#queue.open();
    const command = { type: 'batch', host, bootCount: group.bootCount, sequence, writes } as const;
    const done = context.completion<OwnershipAnswer>((outcome) => ({ type: 'answered', outcome }));
    context.effect(() => ownership.propose([command], null, done));
  }

  #onProposalAnswer(outcome: Outcome<OwnershipAnswer>, context: Context): void {
    if (!outcome.ok) {
      // A full queue may have refused only the repetition of a batch that was applied.
      const isBusy = outcome.error.code === 'ERR_DWCP_LIMIT';
      return isBusy ? this.#retry(context) : this.#fail(outcome.error, context);
    }
    if (!outcome.value.ok) return this.#fail(changeRejectedError(outcome.value.code), context);
    const { self, group, applied } = this.#dependencies;
    const id = { bootCount: group.bootCount, sequence: this.#queue.open().sequence };
    const results = applied.machine.collections.resultsOf(self, id);
    // While a host becomes a voter, the state machine that serves reads may lag the one that answers.
    if (results === null) return this.#retry(context);
    this.#areWritesSettled = true;
    this.#succeed(results, context);
  }

  #succeed(results: readonly WriteResult[], context: Context): void {
    const { upgrade } = this.#dependencies.applied.machine;
    // The batch has brought this host up to date, so it was not just lagging behind an upgrade.
    for (const call of this.#queue.open().deferredCalls) {
      if (this.#isSupported(call.writes)) continue;
      const isTransaction = call.writes.length > 1;
      const refusal = failed<never>(noTransactionsError(upgrade.hostsBlockingUpgrade()));
      this.#completeDeferred(
        call,
        isTransaction ? refusal : succeeded([LEASE_LOST_RESULT]),
        context,
      );
    }
    const rest = [...results];
    this.#finish(context, ({ writes }) => succeeded(rest.splice(0, writes.length)));
  }

  #fail(error: DwcpError, context: Context): void {
    for (const call of this.#queue.open().deferredCalls)
      this.#completeDeferred(call, failed(error), context);
    this.#finish(context, () => failed(error));
  }

  #completeDeferred(call: DocumentCall, outcome: CallOutcome, context: Context): void {
    this.#queue.withdraw(call);
    context.effect(() => call.done(outcome));
  }

  #finish(context: Context, outcomeOf: (call: DocumentCall) => CallOutcome): void {
    const { calls } = this.#queue.open();
    this.#queue.close();
    context.effect(() => {
      for (const call of calls) call.done(outcomeOf(call));
    });
    this.#propose(context);
  }

  #retry(context: Context): void {
    this.#phase = 'due';
    context.setTimer('retry', context.nowUs() + BATCH_RETRY_US, { type: 'due' });
  }
}
