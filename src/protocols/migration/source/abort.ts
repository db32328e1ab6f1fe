/**
 * Aborts before `fenced` was sent. The VM resumes on the source at once, because no commit is
 * possible without `fenced`. The abort still goes into the log, so that a later migration can be
 * prepared.
 */
import { assert } from '../../../util/assert.ts';
import { DwcpError } from '../../../util/errors.ts';
import { recordKey } from '../types.ts';
import { abortCommand } from './log.ts';
import type { SourceState } from './state.ts';

export function cancel(state: SourceState): void {
  fail(
    state,
    new DwcpError(
      'ERR_DWCP_CANCELLED',
      `the migration of "${state.options.terms.guestName}" was cancelled`,
    ),
  );
}

/** Aborts the migration. Does nothing past the point of no return. */
export function fail(state: SourceState, error: DwcpError): void {
  if (state.isPastNoReturn) return;
  abort(state, error, true);
}

/**
 * Handles the destination's failure message. Its transfers may have been reset before the message
 * arrived, so the real cause replaces the protocol error that the reset produced.
 */
export function peerGaveUp(state: SourceState, error: DwcpError): void {
  if (state.wantAbort?.code !== 'ERR_DWCP_PROTOCOL') return fail(state, error);
  state.failure = staysHere(error, state.options.terms.guestName);
}

/** Legal only before `fenced` was sent. Waits for an operation that could still stop the VM. */
export function abort(state: SourceState, error: DwcpError, tellPeer: boolean): void {
  assert(!state.isPastNoReturn, 'nothing is aborted after fenced was sent');
  if (state.wantAbort !== null) return;
  state.wantAbort = error;
  state.failure = staysHere(error, state.options.terms.guestName);
  for (const id of ['propose', 'prepare', 'loaded', 'verify', 'grace']) state.cancelTimer(id);
  if (state.isProposed) state.emit({ type: 'insist', command: abortCommand(state, error) });
  if (tellPeer && state.phase !== 'idle' && state.phase !== 'proposing') {
    state.send({ type: 'abort', errorCode: error.code, reason: error.message });
  }
  const mustWait =
    state.busy === 'openOutgoing' ||
    state.busy === 'fence' ||
    state.busy === 'digests' ||
    state.busy === 'unfence' ||
    state.busy === 'persistFence';
  state.note('giving up', error.message);
  state.enter('aborting', error.message);
  if (!mustWait) abortNow(state);
}

/** Adds the VM's location to the hint, because an operator asks that first. */
function staysHere(error: DwcpError, guestName: string): DwcpError {
  const where = `"${guestName}" keeps running at the source.`;
  return new DwcpError(error.code, error.message, {
    hint: error.hint === null ? where : `${where} ${error.hint}`,
    cause: error,
    ...(error.errno === null ? {} : { errno: error.errno }),
  });
}

/** Precondition: no operation is in flight that could still stop the VM. */
export function abortNow(state: SourceState): void {
  state.enter('aborting', state.reason);
  if (!state.isOpen) return forgetFence(state);
  state.busy = 'abortGuest';
  state.emit({ type: 'abortGuest' });
}

/** Removes the migration's records, so that a restarted agent finds nothing to settle. */
export function forgetFence(state: SourceState): void {
  const { migrationId } = state.options.terms;
  if (state.hasOutgoingRecord) {
    const key = recordKey('outgoing', migrationId);
    state.emit({ type: 'forget', token: 'forgetOutgoing', key });
  }
  const key = recordKey('fence', migrationId);
  state.emit({ type: 'forget', token: 'forgetFence', key });
}
