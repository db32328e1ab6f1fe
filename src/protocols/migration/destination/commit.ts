/**
 * The destination proposes the change of owner (the commit) to the replicated log once the source
 * has reported the VM frozen, the VM is loaded here, and its arrival is recorded on disk. From then
 * on only the log decides whether the VM is resumed or discarded.
 */

import type { GuestReference } from '../../../ports/hypervisor.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../../ports/ownership/types.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { leaseLostError } from '../../ownership/guards.ts';
import { isRefusal, protocolViolation } from '../errors.ts';
import {
  type ArrivalRecord,
  type KeyedRecord,
  type MigrationMessage,
  recordKey,
} from '../types.ts';
import { beginDiscardingIncomingVm, failBeforeCommit } from './discard.ts';
import { canSwitchToPostcopy, resumeInPostcopy } from './postcopy.ts';
import { tryEndAsLostWithHost } from './reboot.ts';
import { afterGuestRecordStored, reportRunning } from './settlement.ts';
import type { DestinationState } from './state.ts';

/**
 * The delay before a command is proposed again after the replicated log refused it for being full.
 */
const PROPOSE_RETRY_US = 1_000_000;
const PAUSED_TAKEOVER_RETRY_US = 1_000_000;
const PAUSED_TAKEOVER_RETRIES_MAX = 10;

/**
 * Continues a migration whose VM had fully arrived when the agent died. Proposes the commit if the
 * VM's process survived, and otherwise the abort.
 */
export function restoreFromArrivalRecord(
  state: DestinationState,
  record: ArrivalRecord,
  isAlive: boolean,
): void {
  state.guestReference = record.reference;
  state.hasArrivalRecord = true;
  state.staysPaused = record.isHeld ?? false;
  if (isAlive) return proposeCommit(state);
  const what = `the process of "${record.guestName}" is gone`;
  state.failure = new DwcpError(
    'ERR_DWCP_GUEST_FAILED',
    `${what} from ${state.options.self}, whose agent was down; the VM may have run there and written to its disks`,
    { hint: 'See who owns the VM, and whether it runs, with: dwcp vm list --all' },
  );
  state.isVmProcessGone = true;
  proposeAbort(state, what);
}

export function onSourceFrozen(
  state: DestinationState,
  { epoch, postcopy, staysPaused = false }: MigrationMessage & { readonly type: 'fenced' },
): void {
  if (state.phase === 'arriving' || state.phase === 'committing') return;
  state.staysPaused = staysPaused;
  if (state.phase === 'loading' && epoch === state.epoch && !postcopy) {
    state.isSourceFrozen = true;
    state.progressText = 'the source VM is frozen, loading the device state';
    return;
  }
  const isReady = postcopy ? canSwitchToPostcopy(state) : state.phase === 'loaded';
  if (!isReady || epoch !== state.epoch) {
    const what = `${state.options.from} announced the switchover of "${state.guestName}" when the destination did not expect it (phase ${state.phase}, epoch ${epoch})`;
    const error = protocolViolation(what);
    // Always report the error to the source. It has frozen the VM and may resume it only after an
    // abort is in the replicated log; this report makes it propose that abort.
    if (!state.canAbortUnilaterally) return state.send({ type: 'migrationFailed', error });
    return failBeforeCommit(state, error);
  }
  state.isPostcopy = postcopy;
  // In post-copy the VM writes to memory while pages arrive, so memory cannot be verified.
  if (postcopy) state.isComparisonOver = true;
  storeArrivalRecord(state);
}

/**
 * Stores the arrival record, which lets a restarted agent find the VM and finish the commit. Called
 * once the source VM is frozen and this host's copy is ready to run.
 */
export function storeArrivalRecord(state: DestinationState): void {
  state.enterPhase('arriving', 'the source VM is frozen, recording the switchover on disk');
  const { guestName, guestReference, options } = state;
  if (guestReference === null) {
    const what = `${options.from} announced the switchover of "${guestName}" before sending the VM`;
    return failBeforeCommit(state, protocolViolation(what));
  }
  state.emit({ type: 'persist', token: 'arrival', ...arrivalRecordOf(state, guestReference) });
}

export function arrivalRecordOf(state: DestinationState, reference: GuestReference): KeyedRecord {
  const { migrationId, from, bootId } = state.options;
  const { epoch, guestName, isPostcopy: postcopy, staysPaused } = state;
  const value = {
    migrationId,
    guestName,
    from,
    epoch,
    reference,
    postcopy,
    ...(staysPaused ? { isHeld: true } : {}),
    ...(bootId !== undefined && { bootId }),
  };
  return { key: recordKey('arrival', migrationId), record: { kind: 'arrival', value } };
}

export function onArrivalRecordStored(state: DestinationState, outcome: Outcome<void>): void {
  if (state.phase !== 'arriving') return;
  state.hasArrivalRecord = true;
  if (outcome.ok) return proposeCommit(state);
  // The write failed, but the record of the VM's arrival may still have reached the disk. It is
  // therefore deleted after the abort.
  failAfterArrival(state, outcome.error);
}

function failAfterArrival(state: DestinationState, error: DwcpError): void {
  state.failure = error;
  state.send({ type: 'migrationFailed', error });
  proposeAbort(state, error.message);
}

function proposeCommit(state: DestinationState): void {
  state.enterPhase('committing', 'transfer complete, committing the change of owner');
  propose(state, { type: 'commit', ...migrationIdentityOf(state) });
}

function proposeAbort(state: DestinationState, reason: string): void {
  state.enterPhase('committing', `recording the abort in the cluster log: ${reason}`);
  propose(state, { type: 'abort', ...migrationIdentityOf(state), reason });
}

function propose(state: DestinationState, command: OwnershipCommand): void {
  state.lastProposedCommand = command;
  state.emit({ type: 'propose', token: command.type, command, timeoutMs: null });
}

export function retryProposal(state: DestinationState): void {
  if (state.phase === 'committing' && state.lastProposedCommand !== null)
    propose(state, state.lastProposedCommand);
}

/**
 * Resumes or discards the incoming VM, according to the replicated log's answer to our own commit
 * or abort command. Merely seeing the commit applied is not enough: a restarted host replays the
 * log, and may see the commit before a later entry in which an operator gave the VM to another
 * host.
 */
export function onCommitOrAbortApplied(
  state: DestinationState,
  outcome: Outcome<OwnershipAnswer>,
): void {
  if (state.phase !== 'committing') return;
  if (!outcome.ok) {
    state.logDecision('log', `the migration is not decided yet: ${outcome.error.message}`);
    const atUs = state.nowUs + PROPOSE_RETRY_US;
    return state.emit({ type: 'setTimer', id: 'propose', atUs });
  }
  const { vm } = outcome.value;
  const lostLease =
    !outcome.value.ok && outcome.value.code === 'leaseLost' && vm?.migration?.ifHeld;
  if (lostLease)
    return failAfterArrival(state, leaseLostError(`migrate "${state.guestName}"`, lostLease));
  if (isOwnedThroughThisMigration(state, vm) || isClaimedForThisHost(state, vm))
    return resumeCommittedVm(state, vm);
  const ownerText = vm === null ? 'nobody owns it' : `${vm.owner} owns it`;
  const what = `the cluster did not hand "${state.guestName}" over to the destination: ${ownerText}`;
  state.failure ??= new DwcpError('ERR_DWCP_CANCELLED', what, {
    hint: 'The migration was abandoned. See where the VM is with: dwcp vm list --all',
  });
  beginDiscardingIncomingVm(state, what);
}

function resumeCommittedVm(state: DestinationState, vm: VmOwnership | null): void {
  state.epoch = vm?.epoch ?? state.epoch;
  state.logDecision('commit', 'this host now owns the VM');
  state.emit({ type: 'cancelTimer', id: 'propose' });
  const nextStepText = state.staysPaused ? 'stays paused, as it was on the source' : 'runs here';
  state.enterPhase('resuming', `committed: the VM ${nextStepText}`);
  if (state.isPostcopy) return resumeInPostcopy(state);
  if (!state.isVmProcessGone)
    return state.emit({ type: state.staysPaused ? 'arrivePaused' : 'resume' });
  if (isOwnedThroughThisMigration(state, vm) && tryEndAsLostWithHost(state)) return;
  const what = `"${state.guestName}" does not run: the migration made ${state.options.self} its owner, but its process is gone there`;
  onResumeDone(state, {
    ok: false,
    error: new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: 'The source host may still hold the original process, paused. Check with: dwcp status',
    }),
  });
}

export function onResumeDone(state: DestinationState, outcome: Outcome<GuestReference>): void {
  if (state.phase !== 'resuming') return;
  if (!outcome.ok && provesVmNeverRanHere(state, outcome.error))
    return discardAfterFailedResume(state, outcome.error);
  if (!outcome.ok && tryScheduleTakeoverRetry(state)) return;
  state.enterPhase('committed', 'the VM runs here');
  if (!outcome.ok) {
    // The VM failed to resume after this host became its owner. The source still has the VM's
    // paused process, so an operator can return the VM there with `dwcp vm claim`.
    state.failure = outcome.error;
    state.hasVmResumeFailed = true;
    reportResumeFailed(state, outcome.error);
    return afterGuestRecordStored(state, outcome);
  }
  const { guestName, epoch } = state;
  state.emit({
    type: 'persist',
    token: 'guest',
    key: recordKey('guest', guestName),
    record: { kind: 'guest', value: { reference: outcome.value, epoch } },
  });
  reportRunning(state);
}

/** In post-copy the VM may start at any moment, so only QEMU's refusal proves that it has not. */
function provesVmNeverRanHere(
  { options, isPostcopy }: DestinationState,
  error: DwcpError,
): boolean {
  return options.startCause.type !== 'arrived' && (!isPostcopy || isRefusal(error));
}

/**
 * After an agent restart, a VM that cannot be taken over is neither managed nor destroyed, because
 * it may have run. So a passing fault, such as a full disk, gets more tries. That is safe for a VM
 * that stays paused, since no try lets it run.
 */
function tryScheduleTakeoverRetry(state: DestinationState): boolean {
  const { staysPaused, isVmProcessGone, isPostcopy, pausedTakeoverRetryCount } = state;
  if (
    !staysPaused ||
    isVmProcessGone ||
    isPostcopy ||
    pausedTakeoverRetryCount >= PAUSED_TAKEOVER_RETRIES_MAX
  )
    return false;
  state.pausedTakeoverRetryCount += 1;
  state.emit({ type: 'setTimer', id: 'takeover', atUs: state.nowUs + PAUSED_TAKEOVER_RETRY_US });
  return true;
}

export function retryPausedVmTakeover(state: DestinationState): void {
  if (state.phase === 'resuming') state.emit({ type: 'arrivePaused' });
}

/**
 * Destroys a VM that failed to resume, and only then reports the failure to the source. The source
 * takes that report as proof that the VM never runs here, which a surviving process would break: a
 * restarted agent would resume it.
 */
function discardAfterFailedResume(state: DestinationState, error: DwcpError): void {
  state.failure = error;
  state.hasVmResumeFailed = true;
  state.awaitsPostcopyPages = false;
  beginDiscardingIncomingVm(state, error.message);
}

/**
 * Tells the source whether the VM resumed here. A source asks after a disconnect or a restart,
 * because it must know before it destroys its own paused copy of the VM.
 */
export function reportResumeOutcome(state: DestinationState): void {
  if (state.phase !== 'committed') return;
  if (!state.hasVmResumeFailed) return reportRunning(state);
  reportResumeFailed(
    state,
    state.failure ??
      new DwcpError(
        'ERR_DWCP_GUEST_FAILED',
        `"${state.guestName}" did not resume on ${state.options.self}`,
        {
          hint: 'The source host may still hold the original process, paused. Check with: dwcp status',
        },
      ),
  );
}

/**
 * Reports a failed resume. After an agent restart the outcome is reported as unknown, because the
 * previous agent may have resumed the VM and died before recording that.
 */
function reportResumeFailed(state: DestinationState, cause: DwcpError): void {
  const mayHaveRun = state.options.startCause.type === 'arrived';
  const error = mayHaveRun ? new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', cause.message) : cause;
  state.send({ type: 'migrationFailed', error });
}

export function onGuestRecordStored(state: DestinationState, outcome: Outcome<void>): void {
  if (!outcome.ok)
    state.logDecision('guest record', `cannot store the VM's record: ${outcome.error.message}`);
  afterGuestRecordStored(state, outcome);
}

function migrationIdentityOf(state: DestinationState): {
  readonly vm: string;
  readonly epoch: number;
  readonly migrationId: string;
  readonly host: string;
} {
  const { migrationId, self } = state.options;
  return { vm: state.guestName, epoch: state.epoch - 1, migrationId, host: self };
}

/**
 * Whether an operator made this host the owner with `dwcp vm claim` before the commit. If so, the
 * VM may run here.
 */
export function isClaimedForThisHost(state: DestinationState, vm: VmOwnership | null): boolean {
  return vm?.owner === state.options.self && vm.by.type === 'claimed' && vm.epoch >= state.epoch;
}

function isOwnedThroughThisMigration(state: DestinationState, vm: VmOwnership | null): boolean {
  const { migrationId, self } = state.options;
  return vm?.owner === self && vm.by.type === 'migrated' && vm.by.migrationId === migrationId;
}
