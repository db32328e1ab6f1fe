/**
 * Proposes this host's consent to a change of consensus engine or PBFT voters, which starts a new
 * log (an era). It does so when an operator asks, or when the trust setting or evidence of a faulty
 * host calls for PBFT. It collects the voting keys, proposes its consent, and waits for the new
 * era. It also tracks the other hosts' reputation.
 */

import type { GroupChange } from '../../ports/group/group.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  OwnershipRefusal,
  VoterKey,
} from '../../ports/ownership/types.ts';
import { Reputation, reasonToPreferPbft } from '../../protocols/consensus/reputation.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../util/errors.ts';
import {
  changeInProgressError,
  changeRejectedError,
  changeTimeoutError,
  noLeaderError,
  notNeededUnderRaftError,
  onlyVotersMayChangeError,
  untrustedHostsError,
} from '../consensus/change-errors.ts';
import type { Conviction, EngineWiring } from '../consensus/engine.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import { readConvictions } from '../pbft/evidence.ts';
import type { KeyExchangeMessage } from './key-exchange.ts';
import type { EraDependencies } from './open.ts';
import {
  describeProposal,
  type EraChange,
  hasProposalTakenEffect,
  hostsNeedingKeys,
  moreConsentNeededError,
  type ProposalDraft,
  proposalDraftOf,
  refusalOfProposal,
} from './proposals.ts';
import type { VerifyingOwnership } from './verifying-ownership.ts';

export interface EraChangeProposerOptions
  extends Pick<EraDependencies, 'host' | 'storage' | 'pbft'>,
    Pick<EngineWiring, 'log' | 'report'> {
  readonly trust: 'all' | 'none';
  readonly quarantineAt: number;
  readonly ownership: VerifyingOwnership;
  readonly keyExchange: ActorRef<KeyExchangeMessage>;
  readonly linkedPeers: ReadonlySet<string>;
}

type Convictions = readonly Conviction[];

/**
 * The messages to this actor. If sending one (`tell`) returns `full` or `dead`, it was not
 * delivered: the sender must then call the `done` callback itself, and a `suspected` message is
 * simply lost.
 */
export type EraChangeProposerMessage =
  | { readonly type: 'change'; readonly change: GroupChange; readonly done: Completion<void> }
  | { readonly type: 'suspected'; readonly host: string; readonly reason: string }
  | { readonly type: 'convicted'; readonly convictions: Convictions }
  | { readonly type: 'collected'; readonly outcome: Outcome<readonly VoterKey[]> }
  | { readonly type: 'answered'; readonly outcome: Outcome<void> }
  | { readonly type: 'poll' | 'pollOwnEnd' | 'review' };

interface ActiveChange {
  readonly draft: ProposalDraft;
  readonly why: string;
  /**
   * The number of the current replicated log (era), which this change will replace with a new log.
   */
  readonly era: number;
  readonly deadlineUs: number;
  readonly done: Completion<void>;
}

type Context = ActorContext<EraChangeProposerMessage>;

/** The timeout for a proposal. It leaves PBFT enough time to replace an unresponsive primary. */
const PROPOSAL_TIMEOUT_MS = 15_000;
const CHANGE_TIMEOUT_US = 25_000_000;
const POLL_INTERVAL_US = 20_000;
const TRUST_REVIEW_INTERVAL_US = 2_000_000;

export function eraChangeProposerActor(
  options: EraChangeProposerOptions,
): SpawnOptions<EraChangeProposer, EraChangeProposerMessage> {
  return {
    name: 'steward',
    mailboxLimit: 1024,
    initialState: (context) => new EraChangeProposer(options, context),
    behavior: receive,
  };
}

class EraChangeProposer {
  readonly #options: EraChangeProposerOptions;
  readonly #hostReputations: Reputation;
  #activeChange: ActiveChange | null = null;
  /** Why the last automatic switch to PBFT failed, kept so that each reason is logged only once. */
  #lastPbftSwitchFailure = '';

  constructor(options: EraChangeProposerOptions, context: Context) {
    this.#options = options;
    this.#hostReputations = new Reputation(options.quarantineAt);
    const onConvictionsRead = context.completion<Convictions>((outcome) => ({
      type: 'convicted',
      convictions: outcome.ok ? outcome.value : [],
    }));
    readConvictions(options.storage, onConvictionsRead);
  }

  receive(message: EraChangeProposerMessage, context: Context): void {
    switch (message.type) {
      case 'change':
        return this.#onChangeRequest(message.change, message.done, context);
      case 'collected':
        return message.outcome.ok
          ? this.#proposeConsent(message.outcome.value, context)
          : this.#end(message.outcome);
      case 'answered':
        return message.outcome.ok ? this.#poll(context) : this.#end(message.outcome);
      case 'poll':
        return this.#poll(context);
      case 'pollOwnEnd':
        return this.#pollOwnRemoval(context);
      case 'suspected':
        this.#hostReputations.recordSuspicion(message.host, message.reason, context.nowUs());
        return this.#reviewHostTrust(context);
      case 'convicted':
        for (const { accused, offence } of message.convictions)
          this.#hostReputations.recordProvenOffence(accused, offence);
        return this.#reviewHostTrust(context);
      case 'review':
        return this.#reviewHostTrust(context);
    }
  }

  #onChangeRequest(change: GroupChange, done: Completion<void>, context: Context): void {
    const { host, log } = this.#options;
    const { era } = log.machine.eraVoting;
    if (change.type !== 'vouch' && change.type !== 'withdraw')
      return this.#begin(change, done, context);
    if (era.engine === 'raft') return done(failed(notNeededUnderRaftError(change.type)));
    if (change.type === 'withdraw')
      return this.#propose({ type: 'withdraw', era: era.number, host }, done);
    const { vm, host: inFavourOf } = change;
    this.#propose(
      { type: 'vouch', vm, epoch: log.machine.get(vm)?.epoch ?? 0, host, inFavourOf },
      done,
    );
  }

  #begin(change: EraChange, done: Completion<void>, context: Context): void {
    const { host, log, keyExchange } = this.#options;
    const { machine } = log;
    const draft = proposalDraftOf(change);
    if (
      change.type === 'consensus' &&
      hasProposalTakenEffect(draft, machine) &&
      machine.eraVoting.passedProposal === null
    )
      return done(succeeded(undefined));
    const refusal = this.#refusal(draft);
    if (refusal !== null) return done(failed(refusal));
    const why =
      (change.type === 'consensus' && change.why) ||
      `"dwcp group ${describeProposal(draft)}" on ${host}`;
    this.#activeChange = {
      draft,
      why,
      done,
      era: machine.eraVoting.era.number,
      deadlineUs: context.nowUs() + CHANGE_TIMEOUT_US,
    };
    const onKeysCollected = context.completion<readonly VoterKey[]>((outcome) => ({
      type: 'collected',
      outcome,
    }));
    const tellResult = keyExchange.tell({
      type: 'collect',
      hosts: hostsNeedingKeys(draft, machine),
      joiningHost: draft.adds,
      done: onKeysCollected,
    });
    if (tellResult !== 'accepted')
      onKeysCollected(failed(changeInProgressError('an exchange of voting keys')));
  }

  #refusal(draft: ProposalDraft): DwcpError | null {
    const { host, log, linkedPeers, trust, ownership } = this.#options;
    const distrustReason = reasonToPreferPbft(host, trust, ownership.reputes);
    if (draft.engine === 'raft' && distrustReason !== null)
      return untrustedHostsError(distrustReason);
    if (this.#activeChange !== null)
      return changeInProgressError(describeProposal(this.#activeChange.draft));
    const { leader, problem } = log.group();
    if (leader === null) return noLeaderError(problem);
    return refusalOfProposal(
      draft,
      log.machine,
      (other) => other === host || linkedPeers.has(other),
    );
  }

  #proposeConsent(voterKeys: readonly VoterKey[], context: Context): void {
    if (this.#activeChange === null) return;
    const { draft, era, why } = this.#activeChange;
    const { host, pbft } = this.#options;
    const onAnswer = context.completion<void>((outcome) => ({ type: 'answered', outcome }));
    this.#propose(
      { type: 'consent', era, host, why, atMs: pbft.dateMs(), proposal: { ...draft, voterKeys } },
      onAnswer,
    );
    this.#pollOwnRemoval(context);
  }

  /**
   * When this host is removing itself from the cluster, polls until the removal takes effect and
   * then reports success. Polling is needed because a removed host never sees the next leader, and
   * may get no reply to its proposal.
   */
  #pollOwnRemoval(context: Context): void {
    const { host, log } = this.#options;
    if (this.#activeChange?.draft.removes?.host !== host) return;
    if (log.isLeaving) return this.#end(succeeded(undefined));
    context.setTimer('ownEnd', context.nowUs() + POLL_INTERVAL_US, { type: 'pollOwnEnd' });
  }

  #propose(command: OwnershipCommand, done: Completion<void>): void {
    this.#options.ownership.propose(
      [command],
      PROPOSAL_TIMEOUT_MS,
      (outcome: Outcome<OwnershipAnswer>) => {
        if (!outcome.ok) return done(outcome);
        done(
          outcome.value.ok ? succeeded(undefined) : failed(this.#rejectionOf(outcome.value.code)),
        );
      },
    );
  }

  #rejectionOf(code: OwnershipRefusal): DwcpError {
    const { host, log } = this.#options;
    const voters = log.machine.hosts.voters();
    const lacksVote = log.machine.eraVoting.era.engine === 'pbft' && !voters.includes(host);
    return code === 'otherSeat' && lacksVote
      ? onlyVotersMayChangeError(host, voters)
      : changeRejectedError(code);
  }

  #poll(context: Context): void {
    if (this.#activeChange === null) return;
    const { draft, era, deadlineUs } = this.#activeChange;
    const { host, log } = this.#options;
    const consentError = moreConsentNeededError(host, log.machine);
    if (consentError !== null) return this.#end(failed(consentError));
    if (log.machine.eraVoting.era.number > era && log.group().leader !== null) {
      return this.#end(
        hasProposalTakenEffect(draft, log.machine)
          ? succeeded(undefined)
          : failed(changeRejectedError('eraOver')),
      );
    }
    if (context.nowUs() >= deadlineUs) return this.#end(failed(changeTimeoutError()));
    context.setTimer('poll', context.nowUs() + POLL_INTERVAL_US, { type: 'poll' });
  }

  #end(outcome: Outcome<void>): void {
    this.#activeChange?.done(outcome);
    this.#activeChange = null;
  }

  /**
   * Updates how far each other host is trusted, and switches the cluster from Raft to PBFT if there
   * is reason for distrust. Only an operator can switch back to Raft.
   */
  #reviewHostTrust(context: Context): void {
    const { host, trust, log, ownership, report } = this.#options;
    const { hosts, eraVoting } = log.machine;
    const reputations = this.#hostReputations.list(context.nowUs());
    ownership.reputes = reputations.filter((each) => each.host !== host && hosts.has(each.host));
    if (reputations.length === 0 && trust === 'all') return;
    context.setTimer('review', context.nowUs() + TRUST_REVIEW_INTERVAL_US, { type: 'review' });
    const why = reasonToPreferPbft(host, trust, ownership.reputes);
    if (why === null || eraVoting.era.engine === 'pbft' || this.#activeChange !== null) return;
    const onAttemptDone: Completion<void> = (outcome) => {
      if (outcome.ok || outcome.error.message === this.#lastPbftSwitchFailure) return;
      this.#lastPbftSwitchFailure = outcome.error.message;
      report(
        { why, code: outcome.error.code },
        `cannot switch the cluster from raft to pbft yet: ${this.#lastPbftSwitchFailure}`,
      );
    };
    this.#begin({ type: 'consensus', engine: 'pbft', why }, onAttemptDone, context);
  }
}
