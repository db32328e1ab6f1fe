/**
 * Determines whether a migration committed or aborted, after the source has told the destination
 * that the VM is frozen. The destination's commit and the source's abort race in the replicated
 * log, and the first entry wins. The source accepts two proofs of the outcome:
 *
 * - The result of its own abort command, which the log orders after the migration's first entry
 *   (`prepare`).
 * - An applied ownership record that names this migration, unless the agent has restarted since it
 *   proposed `prepare`.
 *
 * Any other applied record may be stale, because a restarted host replays the whole log. Such a
 * record only makes the source propose the abort.
 */

import type { VmHistory } from '../../../ports/ownership/history.ts';
import type { OwnershipAnswer, VmOwnership } from '../../../ports/ownership/types.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { isEpochFromRecovery } from '../../ownership/recovery-record.ts';
import { isVerifiedAfterResume } from '../page-space.ts';
import { isLive } from '../types.ts';
import { awaitResumeOrDiscardChoice, needsResumeOrDiscardChoice } from './claimed-copy.ts';
import {
  askWhetherVmResumed,
  awaitPeerResumeConfirmation,
  enterResumeUnconfirmed,
  OUTCOME_QUERY_RETRY_US,
} from './confirmation.ts';
import { buildAbortCommand } from './log.ts';
import { recordFrozenCopyOutdated } from './outdated.ts';
import {
  completeIfDestinationHasAllPages,
  isDestinationMissingPages,
  keepQueryingDestination,
  onRunningAtDestination,
  startPostcopyTransfer,
} from './postcopy.ts';
import { destroySource } from './settlement.ts';
import type { SourceState } from './state.ts';
import { hasArrivedStopped, stoppedVmKeptError } from './stopped.ts';
import { startVerification } from './verification.ts';

/**
 * Continues after an agent restart that found the VM frozen for switchover. The outcome is unknown,
 * so it is looked up in the replicated log.
 */
export function restoreFrozenMigration(state: SourceState): void {
  enterOutcomeUnknown(state, new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'this agent restarted'));
}

/** The VM was resumed here before the agent restarted, so the operator has nothing left to choose. */
export function onVmFoundRunningHere(state: SourceState): void {
  state.mayResumeFrozenCopy = true;
  if (state.awaitsResumeOrDiscardChoice) proposeAbortToLearnOwner(state);
}

/** The frozen process has exited, so the operator no longer has to resume or discard it. */
export function onFrozenCopyExited(state: SourceState): void {
  state.isFrozenProcessGone = true;
  if (state.awaitsResumeOrDiscardChoice) proposeAbortToLearnOwner(state);
}

/**
 * Handles a failure after the destination was told that the VM is frozen. The destination may have
 * committed, so the source must not resume the VM. It proposes an abort instead, and the log's
 * answer says who owns the VM.
 */
export function enterOutcomeUnknown(state: SourceState, cause: DwcpError): void {
  if (state.phase !== 'frozen' && state.phase !== 'idle') return;
  const { parameters, to } = state.options;
  state.abortCause = cause;
  state.cancelTimer('outcome');
  const until =
    'until the source learns whether the cluster completed or aborted the migration, which needs a quorum';
  const [stage, hint] = isLive(parameters)
    ? [
        'is paused for the switchover',
        `The VM stays paused ${until}. It then resumes automatically on the right host.`,
      ]
    : ['is being handed over', `The VM cannot start ${until}.`];
  const message = `"${parameters.guestName}" ${stage} to ${to}, and ${cause.message}`;
  state.failure = new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', message, { hint });
  state.enterPhase('outcomeUnknown', `${message}. ${hint}`);
  proposeAbortToLearnOwner(state);
}

/**
 * Finds out who owns the VM by proposing an abort to the replicated log, without a time limit. If
 * the commit came first, the abort changes nothing, and its answer still names the owner.
 */
export function proposeAbortToLearnOwner(state: SourceState): void {
  if (state.isAbortProposalPending || !isAwaitingOutcome(state)) return;
  state.isAbortProposalPending = true;
  const cause =
    state.abortCause ??
    new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the source needs to know the outcome');
  const command = buildAbortCommand(state, cause);
  state.emit({ type: 'propose', token: 'abort', command, timeoutMs: null });
}

export function onAbortApplied(state: SourceState, outcome: Outcome<OwnershipAnswer>): void {
  state.isAbortProposalPending = false;
  if (!isAwaitingOutcome(state)) return;
  if (!outcome.ok) {
    state.logDecision('log', `the migration's abort is not decided yet: ${outcome.error.message}`);
    return state.setTimer('ask', OUTCOME_QUERY_RETRY_US);
  }
  const { vm } = outcome.value;
  if (isOwnedThroughThisMigration(state, vm)) return onCommitted(state);
  if (hasArrivedStopped(state)) return onArrivedStopped(state);
  if (vm?.owner !== state.options.self) return onOwnershipLost(state, vm);
  if (isStillPreparedInLog(state, vm)) return state.setTimer('ask', OUTCOME_QUERY_RETRY_US);
  if (isDestinationMissingPages(state)) return onOwnershipLost(state, vm);
  const { epoch } = state.options.parameters;
  if (isEpochFromRecovery(vm) && !state.hasPeerResumedVm) {
    // The log may have lost the commit, so only the operator can know that this copy is current.
    const needsNoOperatorChoice =
      state.mayResumeFrozenCopy ||
      state.isFrozenProcessGone ||
      state.vmHistory?.ranEpoch === vm.epoch;
    return needsNoOperatorChoice
      ? onClaimedByOperator(state, 'an operator')
      : awaitResumeOrDiscardChoice(state);
  }
  if (vm.by.type === 'claimed' && vm.epoch >= epoch) {
    // An operator gave the VM back to this host with `dwcp vm claim`. The VM frozen here is still
    // current only if the claim directly followed the commit and the destination never resumed it.
    if (state.hasPeerResumedVm || vm.epoch > epoch + 1) return destroyOutdatedCopy(state, vm);
    return onClaimedByOperator(state, vm.by.operator);
  }
  onAborted(state);
}

export function onOwnershipApplied(state: SourceState, vm: VmOwnership | null): void {
  if (!isAwaitingOutcome(state)) return;
  if (!state.options.isRestoredFrozen) {
    if (isOwnedThroughThisMigration(state, vm)) return onCommitted(state);
    if (vm === null && hasArrivedStopped(state)) return onArrivedStopped(state);
  }
  if (!isStillPreparedInLog(state, vm)) proposeAbortToLearnOwner(state);
}

/**
 * Handles the commit, which makes the destination the owner. The frozen source copy is kept until
 * the destination confirms that the VM runs, because it may be the only usable copy.
 */
function onCommitted(state: SourceState): void {
  if (state.isCommitted) return;
  const { to } = state.options;
  state.logDecision('commit', `${to} now owns the VM`);
  state.isCommitted = true;
  state.failure = null;
  if (state.isPostcopy) {
    state.cancelTimer('outcome');
    return startPostcopyTransfer(state);
  }
  state.enterPhase('committed', `${to} owns the VM, waiting for confirmation that it runs there`);
  if (state.hasPeerResumedVm) return onPeerResumed(state, state.hasPeerReceivedAllPages);
  awaitPeerResumeConfirmation(state);
}

function onArrivedStopped(state: SourceState): void {
  onCommitted(state);
  onPeerResumed(state, false);
}

/**
 * Handles the destination's message that the VM runs there. A message does not prove ownership, so
 * the source destroys its own frozen VM only once it has also seen the commit in the log.
 */
export function onPeerResumed(state: SourceState, hasAllPages: boolean): void {
  recordPeerResumed(state, hasAllPages);
  if (isAwaitingOutcome(state) || state.phase === 'verifying') recordFrozenCopyOutdated(state);
  if (state.awaitsResumeOrDiscardChoice) proposeAbortToLearnOwner(state);
}

/** The operator wants the frozen copy treated as outdated, which does not show that the VM runs. */
export function onCopyDiscarded(state: SourceState): void {
  state.isArrivalInDoubt ||= !state.hasPeerResumedVm;
  onPeerResumed(state, false);
}

/**
 * A rebooted destination logs a run too, to name the copies of the disks, but only after it has
 * given the VM up. So a logged run shows a live arrival only together with the current owner.
 */
export function onHistoryAndOwnerChanged(
  state: SourceState,
  history: VmHistory | null,
  vm: VmOwnership | null,
): void {
  if (history?.ranEpoch === state.options.parameters.epoch) doubtArrivalUnlessLive(state, vm);
  onHistoryChanged(state, history);
}

/** Behind any later owner than the next migration's, there may be a boot. */
function doubtArrivalUnlessLive(state: SourceState, vm: VmOwnership | null): void {
  if (state.hasPeerResumedVm || !isLive(state.options.parameters)) return;
  state.isArrivalInDoubt =
    vm?.by.type !== 'migrated' || vm.epoch > state.options.parameters.epoch + 1;
}

/**
 * Handles a change to the VM's history in the replicated log. If the destination has logged that
 * the VM ran there, that counts as its `resumed` message, which may have been lost.
 */
export function onHistoryChanged(state: SourceState, history: VmHistory | null): void {
  state.vmHistory = history;
  const hasRunAtDestination = history?.ranEpoch === state.options.parameters.epoch;
  if (hasRunAtDestination && isAwaitingOutcome(state) && !state.hasPeerResumedVm)
    onPeerResumed(state, false);
}

function recordPeerResumed(state: SourceState, hasAllPages: boolean): void {
  state.hasPeerResumedVm = true;
  state.hasPeerReceivedAllPages ||= hasAllPages;
  if (state.phase === 'postcopy') completeIfDestinationHasAllPages(state);
  if (state.isPostcopy && isAwaitingPeerResume(state)) {
    state.cancelTimer('outcome');
    return onRunningAtDestination(state);
  }
  if (state.phase !== 'committed' && state.phase !== 'unconfirmed') return;
  state.cancelTimer('outcome');
  state.failure = null;
  // Compare the two hosts' memory only if the hypervisor's outgoing migration is still open. After
  // an agent restart it is not, and nothing can read the frozen VM's memory.
  if (
    isVerifiedAfterResume({ ...state.options.parameters, verify: state.verifyMode }) &&
    state.isOutgoingOpen &&
    !state.isArrivalInDoubt
  )
    return startVerification(state);
  destroySource(state);
}

export function onSwitchoverOutcomeTimeout(state: SourceState): void {
  const { to } = state.options;
  if (state.phase === 'switching' || state.phase === 'postcopy')
    return keepQueryingDestination(state);
  if (state.phase === 'frozen') {
    return enterOutcomeUnknown(
      state,
      new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `${to} did not take the VM over in time`),
    );
  }
  if (state.phase !== 'committed' && state.phase !== 'unconfirmed') return;
  const isConfirmationOverdue =
    state.phase === 'committed' && state.nowUs >= state.resumeConfirmationDeadlineUs;
  if (isConfirmationOverdue) enterResumeUnconfirmed(state, 'it does not answer');
  askWhetherVmResumed(state);
  state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
}

/**
 * Handles an operator's `dwcp vm claim` that gave the VM back to this host. Resumes the VM that is
 * frozen here, unless it may have run on the destination and written to its disks.
 */
export function onClaimedByOperator(state: SourceState, operator: string): void {
  if (!isAwaitingOutcome(state)) return;
  if (state.hasPeerResumedVm) return proposeAbortToLearnOwner(state);
  if (needsResumeOrDiscardChoice(state)) return awaitResumeOrDiscardChoice(state);
  state.failure = new DwcpError(
    'ERR_DWCP_CANCELLED',
    `the migration of "${state.options.parameters.guestName}" ended because an operator gave the VM back to the source host with "dwcp vm claim" (claimed by ${operator})`,
    {
      hint: `The VM ${isLive(state.options.parameters) ? 'runs at the source again' : 'stays at the source'}.`,
    },
  );
  state.logDecision('claim', `${operator} has claimed the VM for this host`);
  resumeFrozenVm(state);
}

function onAborted(state: SourceState): void {
  const { code, message } =
    state.abortCause ??
    new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'the destination aborted the migration');
  const { parameters } = state.options;
  state.logDecision('abort', `the migration was aborted: ${message}`);
  state.failure = new DwcpError(code, `the migration was aborted: ${message}`, {
    hint: `"${parameters.guestName}" ${isLive(parameters) ? 'runs at the source again' : 'stays at the source'}; start the migration again.`,
  });
  resumeFrozenVm(state);
}

function resumeFrozenVm(state: SourceState): void {
  state.isCommitted = false;
  state.awaitsResumeOrDiscardChoice = false;
  state.cancelTimer('outcome');
  state.enterPhase('unfreezing', state.failure?.message ?? 'the migration was aborted');
  // If the hypervisor's migration is still open, resume the VM by aborting it, which also undoes
  // the changes made for the final copy.
  state.pendingOperation = state.isOutgoingOpen ? 'abortGuest' : 'unfreeze';
  state.emit({ type: state.pendingOperation });
}

/**
 * Destroys the VM that is frozen on this host, which must never run again: the VM has since
 * migrated further, been stopped, or been given to another host by an operator.
 */
function onOwnershipLost(state: SourceState, vm: VmOwnership | null): void {
  const { guestName, epoch } = state.options.parameters;
  const ownerText = vm === null ? 'the VM has ended' : `"${vm.owner}" owns the VM now`;
  state.logDecision('lost', ownerText);
  doubtArrivalUnlessLive(state, vm);
  if (!isLive(state.options.parameters)) {
    state.isVmLostOrReassigned = true;
    state.failure = stoppedVmKeptError(state);
  } else if (isDestinationMissingPages(state)) {
    state.isVmLostOrReassigned = true;
    const what = `"${guestName}" was lost in post-copy, because neither host has all of its memory: ${ownerText}`;
    state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: 'Start the VM again from its disks or a backup.',
    });
  } else if (!state.isCommitted) {
    state.isVmLostOrReassigned = true;
    const what = `the paused process of "${guestName}" that a migration left on this host was killed: ${ownerText}`;
    state.failure = new DwcpError('ERR_DWCP_NOT_OWNER', what, {
      hint: 'See where it is with: dwcp vm list --all',
    });
  } else if (
    !state.hasPeerResumedVm &&
    state.vmHistory !== null &&
    state.vmHistory.ranEpoch < epoch
  ) {
    state.isVmLostOrReassigned = true;
    const what = `"${guestName}" was handed over to ${state.options.to}, which never reported that the VM runs: ${ownerText}`;
    state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: 'The paused process that the migration left on the source was killed. See who owns the VM with: dwcp vm list --all',
    });
  }
  state.cancelTimer('outcome');
  // Stop waiting for the pending post-copy call, so that the source VM is destroyed at once.
  if (state.pendingOperation === 'postcopy') state.pendingOperation = null;
  destroySource(state);
}

/**
 * Destroys the source's frozen VM although an operator gave ownership back to this host. The VM has
 * run elsewhere since it was frozen here, so the state here is stale.
 */
function destroyOutdatedCopy(state: SourceState, vm: VmOwnership): void {
  if (!isLive(state.options.parameters)) return onOwnershipLost(state, vm);
  const what = `the paused process of "${state.options.parameters.guestName}" that a migration left on this host was killed: the VM ran, or may have run, on another host after the pause, so the memory of that process cannot be trusted`;
  state.logDecision('lost', what);
  state.isVmLostOrReassigned = true;
  state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Boot the VM with "dwcp vm start". If disks were copied, the host where it last ran has the newest ones.',
  });
  state.cancelTimer('outcome');
  if (state.pendingOperation === 'postcopy') state.pendingOperation = null;
  destroySource(state);
}

function isAwaitingOutcome({ phase }: SourceState): boolean {
  return (
    phase === 'frozen' ||
    phase === 'outcomeUnknown' ||
    phase === 'committed' ||
    phase === 'unconfirmed' ||
    phase === 'switching' ||
    phase === 'postcopy'
  );
}

/** Whether the commit is applied here and the source is waiting to hear that the VM runs. */
function isAwaitingPeerResume({ phase }: SourceState): boolean {
  return phase === 'committed' || phase === 'unconfirmed' || phase === 'switching';
}

/** Whether this migration gave the VM its current owner. */
function isOwnedThroughThisMigration(state: SourceState, vm: VmOwnership | null): boolean {
  return vm?.by.type === 'migrated' && vm.by.migrationId === state.options.parameters.migrationId;
}

function isStillPreparedInLog(state: SourceState, vm: VmOwnership | null): boolean {
  return vm?.migration?.migrationId === state.options.parameters.migrationId;
}
