/**
 * The destination proposes the commit once it holds `fenced`, the loaded guest and a durable
 * arrival record. From then on only the applied log decides whether the guest resumes or is
 * discarded.
 */
import type { GuestReference } from '../../../ports/hypervisor.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import type { OwnershipAnswer, OwnershipCommand, VmOwnership } from '../../ownership/types.ts';
import { type ArrivalRecord, type MigrationMessage, recordKey } from '../types.ts';
import { beginDiscard, fail } from './discard.ts';
import { mayFollow, runEarly } from './postcopy.ts';
import { afterGuestRecord, sayRuns } from './settlement.ts';
import type { DestinationState } from './state.ts';

/** The delay before a refused proposal is repeated. Only a full log refuses. */
const PROPOSE_AGAIN_US = 1_000_000;

/** Continues from the arrival record of an earlier agent process. */
export function restore(state: DestinationState, record: ArrivalRecord, isAlive: boolean): void {
  state.reference = record.reference;
  state.hasArrivalRecord = true;
  state.staysPaused = record.isHeld ?? false;
  if (isAlive) return proposeCommit(state);
  const what = `the process of "${record.guestName}" is gone`;
  state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', `${what}; it had arrived and not resumed`);
  state.isGone = true;
  proposeAbort(state, what);
}

export function fenced(
  state: DestinationState,
  { epoch, postcopy, staysPaused = false }: MigrationMessage & { readonly type: 'fenced' },
): void {
  if (state.phase === 'arriving' || state.phase === 'committing') return;
  state.staysPaused = staysPaused;
  if (state.phase === 'loading' && epoch === state.epoch && !postcopy) {
    state.isFenced = true;
    state.reason = 'the source is fenced, loading';
    return;
  }
  const isReady = postcopy ? mayFollow(state) : state.phase === 'loaded';
  if (!isReady || epoch !== state.epoch) {
    const what = `fenced for epoch ${epoch} does not fit phase ${state.phase}`;
    const error = new DwcpError('ERR_DWCP_PROTOCOL', what);
    // The source's guest stays stopped until an abort is applied. This makes the source propose it.
    if (!state.isUndecided) return state.send({ type: 'migrationFailed', error });
    return fail(state, error);
  }
  state.isPostcopy = postcopy;
  // A post-copy guest writes while its memory arrives, so no comparison is possible.
  if (postcopy) state.isCompared = true;
  arrive(state);
}

/** The source is fenced, and the guest could run here. */
export function arrive(state: DestinationState): void {
  state.enter('arriving', 'the source is fenced, noting the arrival');
  const { migrationId, from } = state.options;
  const { epoch, guestName, isPostcopy: postcopy, staysPaused, reference } = state;
  if (reference === null) return fail(state, new DwcpError('ERR_DWCP_PROTOCOL', 'nothing arrived'));
  const value = {
    migrationId,
    guestName,
    from,
    epoch,
    reference,
    postcopy,
    ...(staysPaused ? { isHeld: true } : {}),
  };
  const record = { kind: 'arrival', value } as const;
  state.emit({ type: 'persist', token: 'arrival', key: arrivalKey(state), record });
}

export function arrivalStored(state: DestinationState, outcome: Outcome<void>): void {
  if (state.phase !== 'arriving') return;
  state.hasArrivalRecord = true;
  if (outcome.ok) return proposeCommit(state);
  // It may or may not have reached the disk, so it is taken away again behind the abort.
  state.failure = outcome.error;
  state.send({ type: 'migrationFailed', error: outcome.error });
  proposeAbort(state, outcome.error.message);
}

function proposeCommit(state: DestinationState): void {
  state.enter('committing', 'everything is here, committing in the log of the group');
  propose(state, { type: 'commit', ...nameOf(state) });
}

function proposeAbort(state: DestinationState, reason: string): void {
  state.enter('committing', `aborting in the log of the group: ${reason}`);
  propose(state, { type: 'abort', ...nameOf(state), reason });
}

function propose(state: DestinationState, command: OwnershipCommand): void {
  state.command = command;
  state.emit({ type: 'propose', token: command.type, command, timeoutMs: null });
}

export function proposeAgain(state: DestinationState): void {
  if (state.phase === 'committing' && state.command !== null) propose(state, state.command);
}

/**
 * The answer to our own command decides, for commit or abort. An `applied` event does not: a
 * restarted host replays the log, and may see the commit before a later claim that undid it.
 */
export function commandApplied(state: DestinationState, outcome: Outcome<OwnershipAnswer>): void {
  if (state.phase !== 'committing') return;
  if (!outcome.ok) {
    state.note('log', outcome.error.message);
    const atUs = state.nowUs + PROPOSE_AGAIN_US;
    return state.emit({ type: 'setTimer', id: 'propose', atUs });
  }
  const { vm } = outcome.value;
  if (isOurs(state, vm) || isClaimed(state, vm)) return resume(state, vm);
  const owner = vm === null ? 'nobody owns it' : `${vm.owner} owns it under epoch ${vm.epoch}`;
  const what = `the group did not commit "${state.guestName}": ${owner}`;
  state.failure ??= new DwcpError('ERR_DWCP_CANCELLED', what);
  beginDiscard(state, what);
}

function resume(state: DestinationState, vm: VmOwnership | null): void {
  state.epoch = vm?.epoch ?? state.epoch;
  state.note('commit', 'the guest is ours');
  state.emit({ type: 'cancelTimer', id: 'propose' });
  const then = state.staysPaused ? 'stands still here as it did there' : 'runs here';
  state.enter('resuming', `committed: the guest ${then}`);
  if (state.isPostcopy) return runEarly(state);
  if (!state.isGone) return state.emit({ type: state.staysPaused ? 'arrivePaused' : 'resume' });
  const what = `"${state.guestName}" is this host's in the log, and its process is gone`;
  resumed(state, { ok: false, error: new DwcpError('ERR_DWCP_GUEST_FAILED', what) });
}

export function resumed(state: DestinationState, outcome: Outcome<GuestReference>): void {
  if (state.phase !== 'resuming') return;
  state.enter('committed', 'the guest runs here');
  if (!outcome.ok) {
    // The source still has its frozen copy, and an operator may claim the guest for it.
    state.failure = outcome.error;
    state.resumeFailed = true;
    sayResumeFailed(state, outcome.error);
    return afterGuestRecord(state, outcome);
  }
  const { guestName, epoch } = state;
  state.emit({
    type: 'persist',
    token: 'guest',
    key: recordKey('guest', guestName),
    record: { kind: 'guest', value: { reference: outcome.value, epoch } },
  });
  sayRuns(state);
}

/** A source that was cut off, or whose agent restarted, wants to let its frozen copy go. */
export function answerQuery(state: DestinationState): void {
  if (state.phase !== 'committed') return;
  if (!state.resumeFailed) return sayRuns(state);
  sayResumeFailed(
    state,
    state.failure ?? new DwcpError('ERR_DWCP_GUEST_FAILED', 'it did not resume'),
  );
}

/** An earlier agent may have resumed the guest and died before it could record that. The source must not rule it out. */
function sayResumeFailed(state: DestinationState, cause: DwcpError): void {
  const mayHaveRun = state.options.begin.type === 'arrived';
  const error = mayHaveRun ? new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', cause.message) : cause;
  state.send({ type: 'migrationFailed', error });
}

export function guestStored(state: DestinationState, outcome: Outcome<void>): void {
  if (!outcome.ok) state.note('guest record', outcome.error.message);
  afterGuestRecord(state, outcome);
}

function arrivalKey(state: DestinationState): string {
  return recordKey('arrival', state.options.migrationId);
}

function nameOf(state: DestinationState): {
  readonly vm: string;
  readonly epoch: number;
  readonly migrationId: string;
  readonly host: string;
} {
  const { migrationId, self } = state.options;
  return { vm: state.guestName, epoch: state.epoch - 1, migrationId, host: self };
}

/** An operator claimed the guest for this host before the commit. The loaded guest may run. */
function isClaimed(state: DestinationState, vm: VmOwnership | null): boolean {
  return vm?.owner === state.options.self && vm.by.type === 'claimed' && vm.epoch >= state.epoch;
}

function isOurs(state: DestinationState, vm: VmOwnership | null): boolean {
  const { migrationId, self } = state.options;
  return vm?.owner === self && vm.by.type === 'migrated' && vm.by.migrationId === migrationId;
}
