/**
 * The source's last steps: destroy or resume the frozen VM, then delete the migration's records.
 */
import { assert } from '../../../util/assert.ts';
import type { Outcome } from '../../../util/errors.ts';
import { recordKey } from '../types.ts';
import { verdictOf } from '../verdict.ts';
import { abortNow, deleteFreezeRecord } from './abort.ts';
import { onGuestResumed } from './reattach.ts';
import type { SourceState } from './state.ts';
import type { PlainOperation, Verification } from './types.ts';

/** Longer than the 5 s after which a guest's file system usually commits its journal. */
const LINGER_US = 6_000_000;

export function destroySource(state: SourceState): void {
  assert(
    state.isCommitted || state.isLost,
    'the source is destroyed only once another host owns the VM',
  );
  state.cancelTimer('verify');
  state.enter('releasing', 'another host owns the VM, removing the source copy');
  destroySourceWhenIdle(state);
}

/** Destroys the source VM as soon as no digests are being read from its frozen memory. */
export function destroySourceWhenIdle(state: SourceState): void {
  if (state.phase !== 'releasing' || state.pendingOperation !== null) return;
  if (!state.handover.lingers || state.isLost) return kill(state);
  state.reason = "waiting for the guest's next write to take over the storage's lock";
  state.pendingOperation = 'linger';
  state.setTimer('linger', LINGER_US);
}

export function onLingerExpired(state: SourceState): void {
  if (state.pendingOperation === 'linger') kill(state);
}

function kill(state: SourceState): void {
  state.pendingOperation = 'destroySource';
  state.emit({ type: 'destroySource' });
}

/** Called when the source VM has been destroyed or resumed. */
export function onSourceVmSettled(
  state: SourceState,
  operation: Exclude<PlainOperation, 'flushStorage' | 'fence' | 'postcopy'>,
  outcome: Outcome<void>,
): void {
  if (state.phase === 'reattaching') return onGuestResumed(state, outcome);
  if (state.pendingAbort !== null && operation === 'unfence') return abortNow(state);
  if (!outcome.ok) {
    // The VM is left as it is. Its record is kept, so a restarted agent tries again.
    state.logDecision(`${operation} failed`, outcome.error.message);
    state.failure = outcome.error;
    return finish(state);
  }
  if (operation !== 'destroySource') return deleteFreezeRecord(state);
  state.enter('settling', state.reason);
  // The source VM's process is dead. Delete the VM's record first, and the record that it was
  // frozen for this migration second. After a crash in between, the remaining record lets the agent
  // finish the clean-up. In the other order, the agent would believe that it still runs the dead
  // VM.
  const key = recordKey('guest', state.options.terms.guestName);
  state.emit({ type: 'forget', token: 'forgetGuest', key });
  deleteFreezeRecord(state);
}

export function onFreezeRecordDeleted(state: SourceState, outcome: Outcome<void>): void {
  if (!outcome.ok) state.logDecision('record kept', outcome.error.message);
  finish(state);
}

function finish(state: SourceState): void {
  if (state.isCommitted && !state.isLost) {
    return state.finish({ type: 'moved', verification: verificationOf(state) });
  }
  const error = state.failure;
  assert(error !== null, 'a failed migration has an error');
  state.finish({ type: state.isLost ? 'lost' : 'stayed', error });
}

function verificationOf(state: SourceState): Verification | null {
  // In post-copy the VM writes to memory while pages arrive, so memory cannot be verified.
  if (state.verify === 'off' || state.isPostcopy || state.isBeyondComparison) return null;
  const { comparedPages, differentPages, pageCount, regions } = state;
  const disks = regions.flatMap(({ disk, endPage }, index) => {
    const isEqual = verdictOf(state.differentPagesByRegion[index] ?? 0, comparedPages >= endPage);
    return disk === null ? [] : [{ name: disk.name, isEqual }];
  });
  const complete = comparedPages === pageCount && state.uncomparedMemory === null;
  const cutShortBy = state.cutShortBy ?? state.uncomparedMemory;
  const isKeyed = state.digestKey !== null;
  return { comparedPages, differentPages, complete, isKeyed, cutShortBy, disks };
}
