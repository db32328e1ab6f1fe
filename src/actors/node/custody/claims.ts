/**
 * Carries out `dwcp vm claim`, an operator's forced takeover of a VM from a dead host. The
 * decisions are made in `protocols/vms/claim.ts`. This runs inside the node's actor, because a
 * claim may resume a VM that a migration left frozen.
 */
import type { ClaimReceipt } from '../../../api.ts';
import type { Guest } from '../../../ports/hypervisor.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import { differenceError } from '../../../protocols/migration/difference.ts';
import { frozenCopyUndecidedError } from '../../../protocols/migration/source/claimed-copy.ts';
import type { FrozenCopyOutcome } from '../../../protocols/ownership/claim.ts';
import {
  Claim,
  type ClaimEffect,
  type ClaimInput,
  type ClaimKnowledge,
  type ClaimResult,
} from '../../../protocols/vms/claim.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { migrationEndedError, type SessionLink } from '../../migration/shell.ts';
import type { GuestTable } from '../guests.ts';
import type { LinkTable } from '../links.ts';
import type { ClaimCommand, ClaimEvent, NodeContext } from '../messages.ts';
import { mayAlreadyRunError } from '../migrations/admission.ts';
import type { SessionTable } from '../migrations/sessions.ts';
import type { NodeActorOptions } from '../options.ts';
import { claimError, staleLocalCopyError, unknownVmError } from './claim-errors.ts';

export interface ClaimDependencies {
  readonly options: NodeActorOptions;
  readonly guests: GuestTable;
  readonly sessions: SessionTable;
  readonly links: LinkTable;
}

interface OpenClaim {
  readonly machine: Claim;
  /** The link over which the VM's owner was last pinged, to check that it really is dead. */
  pingedLink: SessionLink | null;
  endEmbedderPreparation?: () => void;
}

interface ProposedClaim {
  readonly epoch: number;
  readonly frozenCopy: Guest | undefined;
}

/**
 * How long a forced takeover of a VM (`dwcp vm claim`) waits for the replicated log. It is short,
 * because an operator is waiting.
 */
const PROPOSAL_TIMEOUT_MS = 5_000;
/**
 * How long a claim waits for the link to the VM's owner to go down, before it is refused. This is
 * longer than it takes to detect a dead link in any link mode.
 */
const OWNER_DOWN_TIMEOUT_US = 17_000_000;
const OPEN_CLAIM_POLL_INTERVAL_US = 100_000;
const WAITING_CLAIMS_MAX = 256;
const CLAIMS_WITHOUT_RECEIPT_MAX = 4096;

export class VmClaimRunner {
  readonly #dependencies: ClaimDependencies;
  readonly #openClaims = new Map<ClaimCommand, OpenClaim>();
  readonly #claimsWithoutReceipt = new Map<string, ProposedClaim>();

  constructor(dependencies: ClaimDependencies) {
    this.#dependencies = dependencies;
  }

  receive(message: ClaimCommand | ClaimEvent, context: NodeContext): void {
    const review = { type: 'review', nowUs: context.nowUs() } as const;
    switch (message.type) {
      case 'claim':
        if (this.#dependencies.guests.get(message.guestName)?.difference === 'kept') {
          const refusal = differenceError(message.guestName, this.#dependencies.options.id, 'kept');
          return context.effect(() => message.done(failed(refusal)));
        }
        this.#openClaims.set(message, {
          machine: this.#newClaim(message, review.nowUs),
          pingedLink: null,
        });
        return this.#step(message, review, context);
      case 'claimInput':
        return this.#step(message.command, message.input, context);
      case 'reviewClaims':
        for (const command of [...this.#openClaims.keys()]) this.#step(command, review, context);
    }
  }

  /**
   * Keeps a migration from asking the operator about a copy that no longer exists. After a forced
   * recovery it would ask about any copy that is not known to be outdated.
   */
  guestExited(vm: string): void {
    const { guests, sessions } = this.#dependencies;
    const source = sessions.sourceSessionOf(vm);
    if (guests.get(vm)?.hasExited && source?.frozenCopyState?.() !== 'outdated')
      source?.ref.tell({ type: 'copyGone' });
  }

  #newClaim({ guestName: vm, operator, parameters = {} }: ClaimCommand, nowUs: number): Claim {
    const untilUs =
      nowUs + (this.#openClaims.size < WAITING_CLAIMS_MAX ? OWNER_DOWN_TIMEOUT_US : 0);
    const { from = null, discardCopy, resumeCopy, unlessStopped = false } = parameters;
    const choice = discardCopy ? 'discard' : resumeCopy ? 'resume' : null;
    return new Claim(
      { vm, operator, linkDownDeadlineUs: untilUs, from, frozenCopyChoice: choice, unlessStopped },
      this.#claimKnowledgeOf(vm),
    );
  }

  #claimKnowledgeOf(vm: string): ClaimKnowledge {
    const { options, guests, sessions } = this.#dependencies;
    const { id: self, ownership, view, requestLinkIfDown } = options;
    return {
      self,
      // Large clusters open links on demand, so a host without a link counts as alive until an
      // attempt to connect to it has failed.
      isHostReachable: (host) => view.links.has(host) || requestLinkIfDown?.(host) === true,
      entry: () => ownership.get(vm),
      history: () => ownership.history(vm),
      isStopping: () => ownership.isStopping(vm),
      guest: () => guests.get(vm),
      unresponsivePid: () => view.unresponsivePidByVm.get(vm),
      needsPreparation: () => view.embedderPreparations.isPreparationNeeded(),
      source: () => {
        const session = sessions.sourceSessionOf(vm);
        if (session === undefined) return null;
        return { migrationId: session.migrationId, copy: session.frozenCopyState?.() ?? null };
      },
      claimWithoutReceipt: () => {
        const claim = this.#claimsWithoutReceipt.get(vm);
        if (claim === undefined) return null;
        const managed = guests.get(vm);
        const isAlive = managed !== undefined && !managed.hasExited;
        return { epoch: claim.epoch, isCopyAlive: isAlive && managed.guest === claim.frozenCopy };
      },
    };
  }

  #rememberUntilReceipt(vm: string, epoch: number): void {
    const claims = this.#claimsWithoutReceipt;
    claims.set(vm, { epoch, frozenCopy: this.#dependencies.guests.get(vm)?.guest });
    const [oldestVm] = claims.keys();
    if (claims.size > CLAIMS_WITHOUT_RECEIPT_MAX && oldestVm !== undefined) claims.delete(oldestVm);
  }

  #step(command: ClaimCommand, input: ClaimInput, context: NodeContext): void {
    const claim = this.#openClaims.get(command);
    // A ping may be answered after its claim has ended.
    if (claim === undefined) return;
    for (const effect of claim.machine.step(input)) this.#perform(effect, command, claim, context);
  }

  #perform(
    effect: ClaimEffect,
    command: ClaimCommand,
    claim: OpenClaim,
    context: NodeContext,
  ): void {
    const { options, guests, sessions, links } = this.#dependencies;
    const { guestName: vm, operator, parameters: { resumeCopy = false } = {} } = command;
    const message = (input: ClaimInput): ClaimEvent => ({ type: 'claimInput', command, input });
    switch (effect.type) {
      case 'awaitOwner':
      case 'awaitFormerOwner': {
        context.setTimer('claims', context.nowUs() + OPEN_CLAIM_POLL_INTERVAL_US, {
          type: 'reviewClaims',
        });
        const link = links.get(effect.owner);
        if (link === null || link === claim.pingedLink) return;
        claim.pingedLink = link;
        const type = effect.type === 'awaitOwner' ? 'ownerReplied' : 'formerOwnerReplied';
        const notify = context.listener<null>(() => message({ type }));
        const onPeerResponse = (): void => void notify(null);
        return context.effect(() => link.link.tell({ type: 'probe', onPeerResponse }));
      }
      case 'discardCopy':
        return void sessions.sourceSessionOf(vm)?.ref.tell({ type: 'discardCopy' });
      case 'tellSource': {
        const done = context.completion<FrozenCopyOutcome>((outcome) =>
          message({ type: 'sourceAnswered', copy: outcome.ok ? outcome.value : null }),
        );
        const source = sessions.sourceSessionOf(vm);
        if (source?.ref.tell({ type: 'claimed', operator, resumeCopy, done }) === 'accepted')
          return;
        return context.effect(() => done(failed(migrationEndedError(source?.migrationId ?? ''))));
      }
      case 'prepare': {
        const done = context.completion<void>((outcome) =>
          message({ type: 'prepared', outcome, nowUs: context.nowUs() }),
        );
        return context.effect(() => {
          claim.endEmbedderPreparation = options.view.embedderPreparations.prepare(
            { vm, from: null },
            done,
          );
        });
      }
      case 'propose': {
        const done = context.completion<OwnershipAnswer>((outcome) =>
          message({ type: 'answered', outcome }),
        );
        const { ownership } = options;
        this.#rememberUntilReceipt(vm, effect.command.epoch);
        return context.effect(() => ownership.propose([effect.command], PROPOSAL_TIMEOUT_MS, done));
      }
      case 'finish': {
        this.#openClaims.delete(command);
        if (effect.result.type === 'claimed') this.#claimsWithoutReceipt.delete(vm);
        if (claim.endEmbedderPreparation) context.effect(claim.endEmbedderPreparation);
        const outcome = claimOutcomeOf(vm, options.id, effect.result, guests.get(vm)?.guest);
        return context.effect(() => command.done(outcome));
      }
    }
  }
}

function claimOutcomeOf(
  vm: string,
  host: string,
  result: ClaimResult,
  guest: Guest | undefined,
): Outcome<ClaimReceipt> {
  switch (result.type) {
    case 'claimed': {
      // The migration of a stopped VM takes back only its files.
      const resumed = result.copy === 'resumed' && guest !== undefined && !guest.stopped;
      const receipt = { guest: vm, epoch: result.epoch, resumed };
      return succeeded(
        result.copy === 'undecided' ? { ...receipt, isCopyUndecided: true } : receipt,
      );
    }
    case 'choiceMissing':
      return failed(frozenCopyUndecidedError(vm));
    case 'unknownVm':
      return failed(unknownVmError(vm));
    case 'refused':
      return failed(claimError(result.refusal, result.entry));
    case 'oldCopyHere':
      return failed(staleLocalCopyError(result.entry));
    case 'silentCopyHere':
      return failed(mayAlreadyRunError(vm, host, result.pid));
    case 'notTaken': {
      const what = `the cluster rejected the request to take over "${vm}" (${result.code})`;
      const hint = 'Its owner changed meanwhile. See who owns it with: dwcp vm list --all';
      return failed(new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint }));
    }
    case 'failed':
      return failed(result.error);
  }
}
