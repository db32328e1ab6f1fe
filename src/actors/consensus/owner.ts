/**
 * The owner actor submits this host's commands to the ownership log, which records who may run each
 * VM. It registers this start of the agent (`begin`) before any other proposal, so that a copied
 * data directory is detected first.
 *
 *   beginning -> (awaitingUpgrade) -> begun        any -> over
 */

import type { CommandBatch } from '../../ports/group/ownership.ts';
import type { OwnershipAnswer, OwnershipCommand } from '../../ports/ownership/types.ts';
import type { Storage } from '../../ports/storage.ts';
import { decodeAnswer, encodeCommand } from '../../protocols/ownership/codec.ts';
import { clusterIdFromNonce } from '../../protocols/ownership/start-nonce.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import type { ReplicaCommand } from './messages.ts';
import { type AgentBoot, hostRemovedError, rollBackBootCount } from './owner-records.ts';

export interface OwnerOptions {
  readonly host: string;
  readonly dataDir: string;
  readonly boot: AgentBoot;
  readonly isJoined: boolean;
  /** The host joins only after the message `mayJoin`, because its name is still taken. */
  readonly isRejoining: boolean;
  /** Stores on disk that the cluster has accepted this host as a member. */
  readonly storeJoined: (done: Completion<void>) => void;
  readonly storage: Storage;
  readonly replica: ActorRef<ReplicaCommand>;
  /**
   * Called once the log has recorded this start of the agent, before any other proposal is sent.
   */
  readonly onStartRecorded: () => void;
  /**
   * Whether the log entry that switches the cluster to the current data format is about to be
   * committed. Proposals then wait for it, so that even a new cluster's first VMs use that format.
   */
  readonly expectsFormatUpgrade: () => boolean;
  /** Whether the cluster's data format has the history. */
  readonly acceptsNotes: () => boolean;
  /**
   * Called if the log rejects this agent's start because the host was removed from the cluster. The
   * host cannot simply halt, because its vote may still be needed.
   */
  readonly onDismissed: () => void;
  /** This host must stop: its data directory is a copy, and the original is in use elsewhere. */
  readonly onHalt: (error: DwcpError) => void;
}

/**
 * The messages to this actor. If sending one fails because the mailbox is full or the actor has
 * stopped, the sender must call the message's `done` callback itself.
 */
export type OwnerMessage =
  | {
      readonly type: 'propose';
      readonly commands: CommandBatch;
      readonly timeoutMs: number | null;
      readonly done: Completion<OwnershipAnswer>;
    }
  | { readonly type: 'wake' }
  | {
      readonly type: 'answered';
      readonly proposal: Proposal;
      readonly outcome: Outcome<Uint8Array>;
    }
  /** Retries a proposal that the log could not accept yet. */
  | { readonly type: 'again'; readonly proposal: Proposal }
  /** The proposal timed out while waiting for the log to record this agent's start. */
  | { readonly type: 'expired'; readonly proposal: Proposal }
  /** The log records a later start of this host's agent, so this data directory is a copy. */
  | { readonly type: 'superseded' }
  /** A peer knows of a start of this host's agent that this data directory has no record of. */
  | { readonly type: 'outdated'; readonly error: DwcpError }
  /** Every host now supports the next data format, so propose the log entry that upgrades to it. */
  | { readonly type: 'upgradeDue'; readonly done: () => void }
  /** The upgrade entry was applied, or waiting for it timed out. */
  | { readonly type: 'upgradeOver' }
  | { readonly type: 'mayJoin' }
  | { readonly type: 'keptJoined'; readonly outcome: Outcome<void> }
  | { readonly type: 'rolledBack'; readonly error: DwcpError };

interface Proposal {
  readonly id: number;
  readonly command: OwnershipCommand;
  readonly deadlineUs: number | null;
  readonly done: Completion<OwnershipAnswer>;
}

type Context = ActorContext<OwnerMessage>;

const ERA_OVER_RETRY_US = 50_000;
const UPGRADE_RETRY_US = 500_000;
const UPGRADE_WAIT_MAX_US = 2_000_000;
const MAILBOX_LIMIT = 4096;
/** The limit on this host's pending proposals. */
const PENDING_PROPOSALS_MAX = 1024;

export function ownerActor(options: OwnerOptions): SpawnOptions<OwnerActor, OwnerMessage> {
  return {
    name: 'owner',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new OwnerActor(options, context),
    behavior: receive,
  };
}

class OwnerActor {
  readonly #options: OwnerOptions;
  readonly #agentStartProposal: Proposal;
  /**
   * The proposal that adds this host to the cluster. If the host is not a member yet, it is sent
   * before the proposal that records the agent's start.
   */
  readonly #joinProposal: Proposal;
  #phase: 'beginning' | 'awaitingUpgrade' | 'begun' | 'over' = 'beginning';
  /** The error that stopped this actor. All later proposals fail with it. */
  #fatalError: DwcpError | null = null;
  readonly #queuedProposals = new Map<number, Proposal>();
  #inFlightCount = 0;
  #lastProposalId = 0;

  constructor(options: OwnerOptions, context: Context) {
    this.#options = options;
    const { host, boot } = options;
    const { bootCount, nonce } = boot;
    const command: OwnershipCommand = { type: 'begin', host, bootCount, nonce };
    const proposal = { id: 0, deadlineUs: null, done: () => {} };
    this.#agentStartProposal = { ...proposal, command };
    this.#joinProposal = { ...proposal, command: { type: 'join', host } };
    if (options.isJoined) this.#send(this.#agentStartProposal, context);
    else if (!options.isRejoining) this.#send(this.#joinProposal, context);
  }

  receive(message: OwnerMessage, context: Context): void {
    switch (message.type) {
      case 'propose':
        return this.#propose(message, context);
      case 'wake':
        return context.effect(() => this.#options.replica.tell(message));
      case 'answered':
        return this.#onProposalAnswer(message.proposal, message.outcome, context);
      case 'again':
        this.#inFlightCount -= 1;
        return this.#send(message.proposal, context);
      case 'expired':
        return this.#onProposalExpired(message.proposal, context);
      case 'superseded':
        return this.#end(clonedDirectoryError(this.#options), context);
      case 'outdated':
        if (this.#phase === 'beginning') return this.#rollBackBootCount(message.error, context);
        return this.#end(message.error, context);
      case 'upgradeDue':
        return this.#proposeFormatUpgrade(message.done, context);
      case 'upgradeOver':
        return this.#phase === 'awaitingUpgrade' ? this.#open(context) : undefined;
      case 'mayJoin':
        return this.#send(this.#joinProposal, context);
      case 'keptJoined':
        if (message.outcome.ok) return this.#send(this.#agentStartProposal, context);
        return this.#end(message.outcome.error, context);
      case 'rolledBack':
        return this.#end(message.error, context);
    }
  }

  #propose(message: OwnerMessage & { type: 'propose' }, context: Context): void {
    const { commands, timeoutMs, done } = message;
    const error = this.#fatalError ?? this.#queueFullError(commands.length);
    if (error !== null) return context.effect(() => done(failed(error)));
    const deadlineUs = timeoutMs === null ? null : context.nowUs() + timeoutMs * 1000;
    for (const [index, command] of commands.entries()) {
      this.#lastProposalId += 1;
      const onAnswer = index === commands.length - 1 ? done : () => {};
      this.#sendOrQueue({ id: this.#lastProposalId, command, deadlineUs, done: onAnswer }, context);
    }
  }

  #sendOrQueue(proposal: Proposal, context: Context): void {
    if (this.#phase === 'begun') return this.#send(proposal, context);
    const { id, deadlineUs } = proposal;
    this.#queuedProposals.set(id, proposal);
    if (deadlineUs === null) return;
    context.setTimer(`patience-${id}`, deadlineUs, { type: 'expired', proposal });
  }

  #queueFullError(addedCount: number): DwcpError | null {
    const pendingCount = this.#queuedProposals.size + this.#inFlightCount;
    if (pendingCount + addedCount <= PENDING_PROPOSALS_MAX) return null;
    return new DwcpError(
      'ERR_DWCP_LIMIT',
      `too many requests (${PENDING_PROPOSALS_MAX}) are waiting for the cluster`,
      {
        hint: 'Try again when "dwcp status" shows a leader.',
      },
    );
  }

  #send(proposal: Proposal, context: Context): void {
    const { command, deadlineUs } = proposal;
    const remainingUs = deadlineUs === null ? null : Math.max(0, deadlineUs - context.nowUs());
    const timeoutMs = remainingUs === null ? null : Math.ceil(remainingUs / 1000);
    this.#inFlightCount += 1;
    const done = context.completion<Uint8Array>((outcome) => {
      return { type: 'answered', proposal, outcome };
    });
    context.effect(() => {
      const { replica } = this.#options;
      const { event: _, ...plainCommand } = command;
      const bytes = encodeCommand(this.#options.acceptsNotes() ? command : plainCommand);
      const tellResult = replica.tell({ type: 'propose', command: bytes, timeoutMs, done });
      if (tellResult === 'accepted') return;
      const code = tellResult === 'full' ? 'ERR_DWCP_LIMIT' : 'ERR_DWCP_CLOSED';
      done(
        failed(
          new DwcpError(
            code,
            `cannot record the change in the cluster: this host's agent is ${tellResult === 'full' ? 'overloaded' : 'stopping'}`,
            { hint: 'Check the agent with "dwcp status", then try again.' },
          ),
        ),
      );
    });
  }

  #onProposalAnswer(proposal: Proposal, outcome: Outcome<Uint8Array>, context: Context): void {
    this.#inFlightCount -= 1;
    // The command may or may not have run. Retrying is safe, because all commands are idempotent.
    if (!outcome.ok && outcome.error.code === 'ERR_DWCP_OUTCOME_UNKNOWN') {
      return this.#send(proposal, context);
    }
    const answer = outcome.ok ? decodeAnswerOutcome(outcome.value) : outcome;
    const refusal = answer.ok && !answer.value.ok ? answer.value.code : null;
    if (refusal === 'eraOver')
      return this.#retry(proposal, ERA_OVER_RETRY_US, failed(betweenErasError()), context);
    // The log rejects `barrier` and `join` with `unknownVm` until every initial voter has recorded
    // a start in data format 2 or later. A voter may still be starting, so retry.
    if (
      refusal === 'unknownVm' &&
      (proposal.command.type === 'barrier' || proposal === this.#joinProposal)
    ) {
      return this.#retry(proposal, UPGRADE_RETRY_US, answer, context);
    }
    if (proposal === this.#joinProposal) return this.#onJoinAnswer(answer, context);
    if (proposal === this.#agentStartProposal) return this.#onAgentStartAnswer(answer, context);
    context.effect(() => proposal.done(answer));
  }

  /**
   * Retries after `delayUs`, or completes with `outcomeIfOutOfTime` if the deadline is too close.
   */
  #retry(
    proposal: Proposal,
    delayUs: number,
    outcomeIfOutOfTime: Outcome<OwnershipAnswer>,
    context: Context,
  ): void {
    const retryAtUs = context.nowUs() + delayUs;
    if (proposal.deadlineUs !== null && retryAtUs + delayUs > proposal.deadlineUs) {
      return context.effect(() => proposal.done(outcomeIfOutOfTime));
    }
    this.#inFlightCount += 1;
    context.setTimer(`again-${proposal.id}`, retryAtUs, { type: 'again', proposal });
  }

  /**
   * Handles the answer to this host's `join`. Success is stored on disk before going on, so that a
   * host that is later removed does not propose `join` again when it restarts.
   */
  #onJoinAnswer(answer: Outcome<OwnershipAnswer>, context: Context): void {
    if (!answer.ok) return this.#fail(answer.error, context);
    if (!answer.value.ok) return this.#onJoinOrStartRefused(answer.value.code, context);
    const onStored = context.completion<void>((outcome) => ({ type: 'keptJoined', outcome }));
    context.effect(() => this.#options.storeJoined(onStored));
  }

  #onAgentStartAnswer(answer: Outcome<OwnershipAnswer>, context: Context): void {
    if (!answer.ok) return this.#fail(answer.error, context);
    if (!answer.value.ok) return this.#onJoinOrStartRefused(answer.value.code, context);
    if (this.#phase === 'over') return;
    this.#phase = 'awaitingUpgrade';
    this.#options.onStartRecorded();
    if (!this.#options.expectsFormatUpgrade()) return this.#open(context);
    context.setTimer('upgrade', context.nowUs() + UPGRADE_WAIT_MAX_US, { type: 'upgradeOver' });
  }

  #open(context: Context): void {
    this.#phase = 'begun';
    context.cancelTimer('upgrade');
    for (const proposal of this.#takeQueuedProposals(context)) this.#send(proposal, context);
  }

  #proposeFormatUpgrade(done: () => void, context: Context): void {
    const { host, boot } = this.#options;
    const command = { type: 'upgrade', host, identity: clusterIdFromNonce(boot.nonce) } as const;
    this.#lastProposalId += 1;
    this.#send({ id: this.#lastProposalId, command, deadlineUs: null, done }, context);
  }

  #onJoinOrStartRefused(code: string, context: Context): void {
    if (code === 'unknownHost') {
      this.#fail(hostRemovedError(this.#options.host), context);
      return context.effect(() => this.#options.onDismissed());
    }
    const error =
      code === 'clonedDirectory'
        ? clonedDirectoryError(this.#options)
        : hostLimitError(this.#options);
    this.#rollBackBootCount(error, context);
  }

  #rollBackBootCount(error: DwcpError, context: Context): void {
    const { storage, boot } = this.#options;
    const onBootRolledBack = context.completion<void>(() => ({ type: 'rolledBack', error }));
    context.effect(() => rollBackBootCount(storage, boot, onBootRolledBack));
  }

  #end(error: DwcpError, context: Context): void {
    if (this.#phase === 'over') return;
    this.#fail(error, context);
    context.effect(() => this.#options.onHalt(error));
  }

  #fail(error: DwcpError, context: Context): void {
    this.#phase = 'over';
    this.#fatalError = error;
    for (const { done } of this.#takeQueuedProposals(context))
      context.effect(() => done(failed(error)));
  }

  #takeQueuedProposals(context: Context): readonly Proposal[] {
    const waiting = [...this.#queuedProposals.values()];
    for (const { id } of waiting) context.cancelTimer(`patience-${id}`);
    this.#queuedProposals.clear();
    return waiting;
  }

  #onProposalExpired({ id, done }: Proposal, context: Context): void {
    if (!this.#queuedProposals.delete(id)) return;
    const error = new DwcpError(
      'ERR_DWCP_NO_QUORUM',
      'this host cannot start or migrate VMs yet: its agent has started, but is still waiting to register with the cluster',
      {
        hint: 'A quorum of the hosts in group.voters must be up and connected. Check with: dwcp status',
      },
    );
    context.effect(() => done(failed(error)));
  }
}

function decodeAnswerOutcome(bytes: Uint8Array): Outcome<OwnershipAnswer> {
  const answer = decodeAnswer(bytes);
  assert(answer !== null, 'the state machine returns a decodable result');
  return succeeded(answer);
}

function betweenErasError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_NO_QUORUM',
    'the cluster cannot take requests yet: an earlier change to its voters or consensus protocol is still waiting for the voters to sign it',
    {
      hint: 'More than two thirds of the voters must be up and connected. See which are missing with: dwcp group list',
    },
  );
}

function clonedDirectoryError({ host, dataDir, boot }: OwnerOptions): DwcpError {
  return new DwcpError(
    'ERR_DWCP_STORAGE',
    `the data directory ${dataDir} is a copy: the cluster has already seen the agent of "${host}" start from another data directory (agent start number ${boot.bootCount} or later)`,
    {
      hint: 'Run the agent on the data directory that ran last. A restored copy could start a VM that already runs elsewhere. If this host was reinstalled, run on it: dwcp host rejoin',
    },
  );
}

function hostLimitError({ host }: OwnerOptions): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LIMIT',
    `"${host}" cannot join: the cluster has reached its limit of known hosts`,
    {
      hint: `Bootstrap a new cluster with empty data directories. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
      isRetryable: false,
    },
  );
}
