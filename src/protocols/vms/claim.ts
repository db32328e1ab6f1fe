/**
 * `dwcp vm claim`: an operator asserts that a VM's owner is powered off, so that this host may take
 * the VM over. A link still appears connected for a few seconds after its peer lost power, so the
 * command waits until the owner answers a ping or the link fails.
 */

import type { VmHistory } from '../../ports/ownership/history.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  OwnershipRefusal,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import {
  type ClaimFacts,
  type ClaimRefusal,
  claimRefusal,
  type FrozenCopyOutcome,
  type FrozenCopyStatus,
} from '../ownership/claim.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';

export interface ClaimRequest {
  readonly vm: string;
  readonly operator: string;
  /** The host that the operator says is powered off, or null if the operator named no host. */
  readonly from: string | null;
  /**
   * What the operator wants done with a copy of the VM that a migration left frozen on this host.
   * With null, dwcp resumes the copy only if that is known to be safe.
   */
  readonly frozenCopyChoice: 'discard' | 'resume' | null;
  readonly unlessStopped: boolean;
  /**
   * The deadline for the link to the VM's owner to fail. If it is still up by then, the takeover is
   * refused.
   */
  readonly linkDownDeadlineUs: number;
}

/** What this host knows about the VM at the moment of a step. */
export interface ClaimKnowledge extends Pick<ClaimFacts, 'self' | 'isHostReachable'> {
  readonly entry: () => VmOwnership | null;
  readonly history: () => VmHistory | null;
  readonly isStopping: () => boolean;
  /** This host's process of the VM. */
  readonly guest: () => { readonly migrationId: string | null } | undefined;
  /** The PID of a process of the VM that has not responded since this agent started. */
  readonly unresponsivePid: () => number | undefined;
  /** The program that embeds dwcp here has to prepare for a VM before it runs. */
  readonly needsPreparation?: () => boolean;
  /** The VM's outgoing migration on this host, if any. */
  readonly source: () => {
    readonly migrationId: string;
    readonly copy: FrozenCopyStatus | null;
  } | null;
  /** This agent's last proposed claim of the VM, unless its success has been reported. */
  readonly claimWithoutReceipt?: () => ClaimWithoutReceipt | null;
}

export interface ClaimWithoutReceipt {
  /** The epoch of the owner that the claim was to replace. */
  readonly epoch: number;
  /** The frozen copy that this host had then is still the VM's process here. */
  readonly isCopyAlive: boolean;
}

export type ClaimInput =
  /** Evaluates the claim. It is the first input, and is repeated after each `awaitOwner` effect. */
  | { readonly type: 'review'; readonly nowUs: number }
  /** The owner answered a ping that was sent after the claim arrived. */
  | { readonly type: 'ownerReplied' }
  /**
   * The host from which the VM was previously taken answered a ping sent after this claim arrived.
   */
  | { readonly type: 'formerOwnerReplied' }
  | { readonly type: 'prepared'; readonly outcome: Outcome<void>; readonly nowUs: number }
  | { readonly type: 'answered'; readonly outcome: Outcome<OwnershipAnswer> }
  /** `copy` is null if the migration had already ended. */
  | { readonly type: 'sourceAnswered'; readonly copy: FrozenCopyOutcome | null };

export type ClaimEffect =
  /**
   * Pings `owner`, unless it was already pinged over the current link, and sets a timer to evaluate
   * the takeover request (claim) again.
   */
  | { readonly type: 'awaitOwner' | 'awaitFormerOwner'; readonly owner: string }
  /**
   * Both effects go to the outgoing migration that left a stopped process of the VM on this host.
   * `discardCopy` destroys that process, and `tellSource` reports that this host owns the VM again,
   * and is answered with `sourceAnswered`.
   */
  | { readonly type: 'discardCopy' | 'tellSource' }
  /** Has the embedder's program prepare for the VM. The result comes back as `prepared`. */
  | { readonly type: 'prepare' }
  /** Proposes the command to the replicated log. The result comes back as the input `answered`. */
  | { readonly type: 'propose'; readonly command: OwnershipCommand & { readonly type: 'claim' } }
  | { readonly type: 'finish'; readonly result: ClaimResult };

export type ClaimResult =
  | { readonly type: 'claimed'; readonly epoch: number; readonly copy: FrozenCopyOutcome }
  /**
   * An earlier `dwcp vm claim` left a stopped process of the VM waiting for `--resume-copy` or
   * `--discard-copy`, and this command gives neither option.
   */
  | { readonly type: 'choiceMissing' }
  | { readonly type: 'unknownVm' }
  | { readonly type: 'refused'; readonly refusal: ClaimRefusal; readonly entry: VmOwnership }
  /**
   * This host has an outdated process of the VM from an earlier ownership, which taking the VM over
   * would revive.
   */
  | { readonly type: 'oldCopyHere'; readonly entry: VmOwnership }
  | { readonly type: 'silentCopyHere'; readonly pid: number }
  | { readonly type: 'notTaken'; readonly code: OwnershipRefusal }
  | { readonly type: 'failed'; readonly error: DwcpError };

type Phase =
  | 'new'
  | 'awaitingOwner'
  | 'preparing'
  | 'prepared'
  | 'proposing'
  | 'awaitingSource'
  | 'ended';

const TRANSITIONS: Transitions<Phase> = {
  new: ['awaitingOwner', 'preparing', 'proposing', 'awaitingSource', 'ended'],
  awaitingOwner: ['awaitingOwner', 'preparing', 'proposing', 'awaitingSource', 'ended'],
  preparing: ['prepared', 'ended'],
  prepared: ['awaitingOwner', 'proposing', 'awaitingSource', 'ended'],
  proposing: ['awaitingSource', 'ended'],
  awaitingSource: ['ended'],
  ended: [],
};

export class Claim {
  readonly #request: ClaimRequest;
  readonly #knowledge: ClaimKnowledge;
  readonly #phases = new PhaseMachine<Phase>('a claim', TRANSITIONS, 'new');
  /** The VM's owner and epoch in the replicated log when the operator's command arrived. */
  readonly #ownershipAtRequest: VmOwnership | null;
  /**
   * The outgoing migration that gave the VM to its owner, if it was still open when the claim was
   * proposed.
   */
  #migrationId: string | null = null;
  #claimedEpoch = 0;
  #hasFormerOwnerAnswered = false;
  #wasPreparedByEmbedder = false;

  constructor(request: ClaimRequest, knowledge: ClaimKnowledge) {
    this.#request = request;
    this.#knowledge = knowledge;
    this.#ownershipAtRequest = knowledge.entry();
  }

  step(input: ClaimInput): readonly ClaimEffect[] {
    if (input.type === 'answered') return this.#onLogAnswer(input.outcome);
    if (input.type === 'sourceAnswered') return this.#finishClaimed(input.copy);
    if (input.type === 'prepared') return this.#onPrepared(input.outcome, input.nowUs);
    if (input.type === 'formerOwnerReplied') {
      this.#hasFormerOwnerAnswered = true;
      return [];
    }
    if (!this.#phases.is('new', 'awaitingOwner', 'prepared')) return [];
    const entry = this.#knowledge.entry();
    if (entry === null) return this.#finish({ type: 'unknownVm' });
    const missedResult = this.#missedResult(entry);
    if (missedResult !== null) return this.#finish(missedResult);
    // The operator asserted that the earlier owner is dead, so refuse if the VM has changed owner
    // since.
    if (entry.epoch !== this.#ownershipAtRequest?.epoch)
      return this.#refuse({ type: 'overtaken' }, entry);
    if (input.type === 'ownerReplied') return this.#refuse({ type: 'ownerAnswers' }, entry);
    const ownCopy = entry.owner === this.#knowledge.self ? this.#knowledge.source()?.copy : null;
    if (ownCopy === 'undecided') return this.#applyOperatorChoice(entry);
    return this.#checkClaim(entry, input.nowUs);
  }

  /**
   * A claim that timed out may still take effect. Its repetition then gets the result that the
   * operator missed, until the VM is started again.
   */
  #missedResult({ owner, epoch, by }: VmOwnership): ClaimResult | null {
    const { self, claimWithoutReceipt, source, guest, history } = this.#knowledge;
    const { from, frozenCopyChoice } = this.#request;
    const earlier = claimWithoutReceipt?.() ?? null;
    if (earlier === null || owner !== self || by.type !== 'claimed') return null;
    if (epoch !== earlier.epoch + 1 || (from !== null && from !== by.from)) return null;
    const claimed = (copy: FrozenCopyOutcome): ClaimResult => ({ type: 'claimed', epoch, copy });
    // While the migration that left a frozen copy is open, it has not resumed or destroyed it.
    const migration = source();
    if (migration !== null)
      return migration.copy === 'undecided' && frozenCopyChoice === null
        ? claimed('undecided')
        : null;
    if (earlier.isCopyAlive) return claimed('resumed');
    const wasStartedAgain = guest() !== undefined || history()?.ranEpoch === epoch;
    return wasStartedAgain ? null : claimed('none');
  }

  /**
   * Handles a repeated `dwcp vm claim`. The first one took the VM back but left its stopped process
   * on this host waiting; this one resumes or discards that process.
   */
  #applyOperatorChoice({ epoch }: VmOwnership): readonly ClaimEffect[] {
    const { frozenCopyChoice } = this.#request;
    if (frozenCopyChoice === null) return this.#finish({ type: 'choiceMissing' });
    this.#claimedEpoch = epoch;
    if (frozenCopyChoice === 'discard')
      return [{ type: 'discardCopy' }, ...this.#finishClaimed('none')];
    return this.#mustEmbedderPrepare() ? this.#prepare() : this.#tellSource();
  }

  #checkClaim(entry: VmOwnership, nowUs: number): readonly ClaimEffect[] {
    const { self, isHostReachable } = this.#knowledge;
    const { from, linkDownDeadlineUs } = this.#request;
    const copy = this.#committedOutgoingMigration(entry)?.copy ?? null;
    const refusal = claimRefusal({
      self,
      entry,
      history: this.#knowledge.history(),
      from,
      // A link still appears connected for seconds after its peer died, so only a ping proves that
      // the former owner is back.
      isHostReachable: (host) =>
        (host === entry.owner || this.#hasFormerOwnerAnswered) && isHostReachable(host),
      frozenCopy: copy,
    });
    if (refusal === null) return this.#propose(entry);
    const mustAwaitFormerOwner = refusal.type === 'ambiguous' && isHostReachable(refusal.absent);
    const mayWait =
      nowUs < linkDownDeadlineUs && (mustAwaitFormerOwner || refusal.type === 'ownerAnswers');
    if (!mayWait) return this.#refuse(refusal, entry);
    this.#phases.enter('awaitingOwner');
    if (mustAwaitFormerOwner) return [{ type: 'awaitFormerOwner', owner: refusal.absent }];
    return [{ type: 'awaitOwner', owner: entry.owner }];
  }

  #propose(entry: VmOwnership): readonly ClaimEffect[] {
    const { self: host, guest, isStopping, unresponsivePid } = this.#knowledge;
    if (this.#request.unlessStopped && isStopping())
      return this.#refuse({ type: 'stopped' }, entry);
    const pid = unresponsivePid();
    if (pid !== undefined) return this.#finish({ type: 'silentCopyHere', pid });
    if (guest()?.migrationId === null) return this.#finish({ type: 'oldCopyHere', entry });
    const source = this.#committedOutgoingMigration(entry);
    const mayResume =
      source !== null && source.copy !== 'outdated' && this.#request.frozenCopyChoice !== 'discard';
    if (mayResume && this.#mustEmbedderPrepare()) return this.#prepare();
    this.#phases.enter('proposing');
    this.#migrationId = source?.migrationId ?? null;
    const { vm, operator, frozenCopyChoice } = this.#request;
    const command = { type: 'claim', vm, epoch: entry.epoch, host, operator } as const;
    const propose = { type: 'propose', command } as const;
    return frozenCopyChoice === 'discard' && this.#migrationId !== null
      ? [{ type: 'discardCopy' }, propose]
      : [propose];
  }

  /** Only a claim that resumes a frozen copy lets the VM run. After any other, a start has to. */
  #mustEmbedderPrepare(): boolean {
    const { guest, needsPreparation } = this.#knowledge;
    return !this.#wasPreparedByEmbedder && guest() !== undefined && needsPreparation?.() === true;
  }

  #prepare(): readonly ClaimEffect[] {
    this.#phases.enter('preparing');
    return [{ type: 'prepare' }];
  }

  /** A refusal changes nothing, so the claim can be repeated. Consent may have taken long. */
  #onPrepared(outcome: Outcome<void>, nowUs: number): readonly ClaimEffect[] {
    if (!outcome.ok) return this.#finish({ type: 'failed', error: outcome.error });
    this.#wasPreparedByEmbedder = true;
    this.#phases.enter('prepared');
    return this.step({ type: 'review', nowUs });
  }

  /**
   * Handles the replicated log's answer to the claim. If it was accepted, this host owns the VM,
   * and a copy that a migration left frozen here may run again.
   */
  #onLogAnswer(outcome: Outcome<OwnershipAnswer>): readonly ClaimEffect[] {
    if (!outcome.ok) return this.#finish({ type: 'failed', error: outcome.error });
    const answer = outcome.value;
    if (!answer.ok) return this.#finish({ type: 'notTaken', code: answer.code });
    this.#claimedEpoch = answer.vm?.epoch ?? 0;
    const source = this.#knowledge.source();
    if (source === null) return this.#finishClaimed(null);
    // This host may still have a stopped process of the VM from migrating it away. It may be
    // resumed only if that migration went to the owner that is now dead. An earlier migration
    // destroys its own process when it sees the takeover in the replicated log.
    return source.migrationId === this.#migrationId
      ? this.#tellSource()
      : this.#finishClaimed('none');
  }

  #tellSource(): readonly ClaimEffect[] {
    this.#phases.enter('awaitingSource');
    return [{ type: 'tellSource' }];
  }

  /** A migration that has ended has left a process only if it resumed it. */
  #finishClaimed(decided: FrozenCopyOutcome | null): readonly ClaimEffect[] {
    const copy = decided ?? (this.#knowledge.guest() === undefined ? 'none' : 'resumed');
    return this.#finish({ type: 'claimed', epoch: this.#claimedEpoch, copy });
  }

  /** The outgoing migration on this host that gave the VM to its owner, if any. */
  #committedOutgoingMigration({ by }: VmOwnership): ReturnType<ClaimKnowledge['source']> {
    const source = this.#knowledge.source();
    return by.type === 'migrated' && by.migrationId === source?.migrationId ? source : null;
  }

  #refuse(refusal: ClaimRefusal, entry: VmOwnership): readonly ClaimEffect[] {
    return this.#finish({ type: 'refused', refusal, entry });
  }

  #finish(result: ClaimResult): readonly ClaimEffect[] {
    this.#phases.enter('ended');
    return [{ type: 'finish', result }];
  }
}
