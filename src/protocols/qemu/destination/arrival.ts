/**
 * The state machine of a destination QEMU, from when it waits for its stream until the VM runs
 * there or is discarded. QEMU's final "loaded" message on the return path is withheld from the
 * source QEMU, because only the commit may end the source's migration.
 */
import type { QmpEvent } from '../../../ports/vmm/process.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { execute, type Machine } from '../../vmm/machine.ts';
import type { ReturnPathFilterResult } from '../../vmm/return-path.ts';
import { setCapabilitiesCommand } from '../../vmm/settings.ts';
import { ArrivalState, QEMU_GONE_TEXT } from './arrival-state.ts';
import type {
  AnyArrivalEffect,
  ArrivalEnding,
  ArrivalFailure,
  ArrivalInput,
  ArrivalOptions,
} from './arrival-types.ts';
import { onPostcopyFailure, onPostcopyStartTimeout, repeatContIfCompleted } from './postcopy.ts';
import {
  askSourceToStartOver,
  mayReplaceQemu,
  onRelaunched,
  onStreamConnectedToQemu,
  replaceQemu,
} from './replacement.ts';
import { onCompletionRecorded, onContReply, onResumeEvent, resume, retryCont } from './resume.ts';

export class Arrival implements Machine<ArrivalInput, AnyArrivalEffect> {
  readonly #state: ArrivalState;

  constructor(options: ArrivalOptions) {
    this.#state = new ArrivalState(options);
  }

  step(input: ArrivalInput): readonly AnyArrivalEffect[] {
    handleInput(this.#state, input);
    return this.#state.takeEffects();
  }
}

function handleInput(state: ArrivalState, input: ArrivalInput): void {
  switch (input.type) {
    case 'load':
      state.loadRequestProgress = 'revoking';
      return state.emit({ type: 'revoke' });
    case 'revoked':
      return onWriteAccessRevoked(state, input.outcome);
    case 'resume':
      return state.isOver && !state.hasGivenUp ? refuseLateResume(state) : resume(state);
    case 'settled':
      return onCompletionRecorded(state, input.outcome);
    case 'end':
      return endArrival(state, input.how);
    case 'relaunched':
      return onRelaunched(state, input.outcome, input.canFeedReplacement);
    case 'reconnected':
      return onStreamConnectedToQemu(state, input.outcome);
  }
  if (state.isOver) return;
  switch (input.type) {
    case 'returned':
      return onReturnPathBytes(state, input.bytes);
    case 'streamEnded':
      return onStreamEnded(state, input);
    case 'event':
      return onQmpEvent(state, input.event);
    case 'exited':
    case 'droppedStream':
      return onQemuDied(state, input);
    case 'timer':
      return input.tag === 'cont' ? retryCont(state) : onPostcopyStartTimeout(state);
    case 'answer':
      if (input.tag === 'cont') onContReply(state, input.outcome);
      if (input.tag === 'kill') state.giveUp(state.deferredPostcopyFailure ?? QEMU_GONE_TEXT);
      if (input.tag === 'failureReason') handleFailure(state, loadFailureFromReply(input.outcome));
  }
}

/** The arrival may end while the agent takes over the VM's files, which precedes the resume. */
function refuseLateResume(state: ArrivalState): void {
  const what = 'the VM was not resumed on the destination: the agent there stopped waiting for it';
  const hint = 'See where the VM is and whether it runs with: dwcp vm list --all';
  state.emit({ type: 'answerResume', failure: new DwcpError('ERR_DWCP_CLOSED', what, { hint }) });
}

function onWriteAccessRevoked(state: ArrivalState, outcome: Outcome<unknown>): void {
  if (state.loadRequestProgress !== 'revoking') return;
  if (!outcome.ok) return handleFailure(state, outcome.error);
  if (state.hasGivenUp || state.awaitsStartOver) return state.answerLoadRequest(QEMU_GONE_TEXT);
  state.loadRequestProgress = 'waiting';
  advanceIfLoaded(state);
}

function onReturnPathBytes(state: ArrivalState, bytes: Uint8Array): void {
  let step: ReturnPathFilterResult;
  try {
    step = state.returnPath.push(bytes);
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    return handleFailure(state, error);
  }
  if (step.bytesToForward.byteLength > 0)
    state.emit({ type: 'sendReturn', bytes: step.bytesToForward });
  if (step.failureStatus !== null) return handleFailure(state, `ended with ${step.failureStatus}`);
  state.hasReturnPathLoadReport = step.isVmLoaded;
  advanceIfLoaded(state);
}

function onStreamEnded(
  state: ArrivalState,
  { event, canFeedReplacement }: ArrivalInput & { readonly type: 'streamEnded' },
): void {
  const error = event.type === 'failed' ? event.error : null;
  if (error?.code === 'ERR_DWCP_PEER_UNREACHABLE' || error?.code === 'ERR_DWCP_VERIFY_FAILED')
    return handleFailure(state, error);
  // Treat the end of the stream as QEMU's death and start a replacement, because a dying QEMU
  // closes its stream before its exit is noticed.
  if (state.options.isDirect && mayReplaceQemu(state, canFeedReplacement))
    return replaceQemu(state);
  if (error !== null) return handleFailure(state, `failed (${error.message})`);
  if (!state.hasReturnPathLoadReport)
    handleFailure(state, 'closed the stream before the VM was loaded');
}

function onQmpEvent(state: ArrivalState, { name, data }: QmpEvent): void {
  if (name === 'RESUME') return onResumeEvent(state);
  if (name !== 'MIGRATION') return;
  switch (data['status']) {
    case 'completed':
      state.hasCompletedEvent = true;
      if (state.phase.is('resumingEarly')) repeatContIfCompleted(state);
      return advanceIfLoaded(state);
    case 'postcopy-paused':
      return handleFailure(state, 'lost the stream');
    case 'failed':
      // When dwcp copies the RAM itself (`isDirect`), QEMU survives a failed load, and gives the
      // reason only in `query-migrate`.
      if (state.options.isDirect) return state.emit(execute('failureReason', 'query-migrate'));
      return handleFailure(state, loadFailureFromReply(null));
  }
}

function loadFailureFromReply(answer: Outcome<unknown> | null): ArrivalFailure {
  const reason: unknown = answer?.ok ? Object(answer.value)['error-desc'] : undefined;
  return `could not load the VM${typeof reason === 'string' ? ` (${reason})` : ''}`;
}

function advanceIfLoaded(state: ArrivalState): void {
  if (!state.isWhole) return;
  if (state.phase.is('receiving')) enterLoaded(state);
  if (state.loadRequestProgress !== 'waiting') return;
  state.answerLoadRequest(null);
  if (state.phase.is('postcopy')) state.close();
}

/**
 * With `x-ignore-shared` on, a snapshot would silently lack the RAM. The other settings are restored
 * later, but this one goes off before the VM can run.
 */
function enterLoaded(state: ArrivalState): void {
  state.phase.enter('loaded');
  if (!state.options.isDirect) return;
  const { command, args } = setCapabilitiesCommand({ 'x-ignore-shared': false });
  state.emit(execute('includeSharedRam', command, args));
}

function onQemuDied(
  state: ArrivalState,
  {
    type,
    canFeedReplacement,
    hasStreamBegun,
  }: ArrivalInput & { readonly type: 'exited' | 'droppedStream' },
): void {
  if (state.phase.is('replacing', 'killing', 'failed')) return;
  if (mayReplaceQemu(state, canFeedReplacement))
    return hasStreamBegun ? askSourceToStartOver(state) : replaceQemu(state);
  if (type === 'exited' && !state.phase.is('postcopy'))
    state.giveUp(state.deferredPostcopyFailure ?? QEMU_GONE_TEXT);
  else handleFailure(state, QEMU_GONE_TEXT);
}

/**
 * Reports a failure. A pending request to resume the VM is not failed, because the VM may be
 * running even though the migration stream broke.
 */
function handleFailure(state: ArrivalState, failure: ArrivalFailure): void {
  if (state.phase.is('resumingEarly', 'killing')) onPostcopyFailure(state, failure);
  else state.report(failure);
}

function endArrival(state: ArrivalState, ending: ArrivalEnding): void {
  if (ending === 'arrivePaused') state.emit({ type: 'keepDigests' });
  if (ending === 'discard' && state.isLoadRequestPending) {
    state.answerLoadRequest(
      new DwcpError(
        'ERR_DWCP_CANCELLED',
        'the migration was aborted, so the incoming VM was discarded on the destination',
        { hint: 'See why the migration ended with: dwcp migrations' },
      ),
    );
  }
  if (state.isResumeRequested) {
    state.answerResumeRequest(
      new DwcpError(
        'ERR_DWCP_CLOSED',
        'it is unknown whether the VM resumed on the destination: the agent there stopped waiting for QEMU to confirm the resume',
        {
          hint: 'The agent is stopping, or the migration has ended. See where the VM is and whether it runs with: dwcp vm list --all',
        },
      ),
    );
  }
  state.close();
  // Wait for a replacement QEMU that is still starting, or it would be left as an orphan.
  if (state.phase.is('closing')) state.pendingEndRequests.add(ending);
  else state.emit({ type: 'finish', how: ending });
}
