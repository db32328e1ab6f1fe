/**
 * The destination's steps from the source's first request until the VM is ready to run: reserve
 * memory, receive the pages, and load the VM's state.
 */

import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { SlowProcess } from '../../../ports/vmm/progress.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { notAdmitted } from '../errors.ts';
import { termsOfAttempt } from '../page-space.ts';
import { isReattachable, type MigrationTerms, olderPeer, outlivesAgents } from '../types.ts';
import { arrive } from './commit.ts';
import { discardNow, fail } from './discard.ts';
import { memoryCame } from './postcopy.ts';
import { openIncoming } from './program.ts';
import { noteIncoming } from './reattach.ts';
import { finish } from './settlement.ts';
import type { DestinationState } from './state.ts';
import type { PreparedGuest } from './types.ts';

export function prepare(state: DestinationState, terms: MigrationTerms): void {
  if (terms.digestKey === undefined) state.note('unkeyed', olderPeer(state.options.from));
  state.enter('preparing', 'reserving memory for the VM');
  openIncoming(state, { type: 'prepareIncoming', terms: termsOfAttempt(terms, state.attempt) });
}

export function programAnswered(state: DestinationState, outcome: Outcome<void>): void {
  const effect = state.awaitsProgram;
  assert(effect !== null, 'the program was asked');
  state.awaitsProgram = null;
  if (!outcome.ok) return prepared(state, outcome);
  if (!state.wantDiscard) return state.emit(effect);
  prepared(state, failed(state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.reason)));
}

export function prepared(state: DestinationState, outcome: Outcome<PreparedGuest>): void {
  state.busy = null;
  const { terms } = state;
  // When continuing an interrupted migration, the partly received VM still exists on this host, so
  // a failure must also discard it.
  const isHere = state.isReattaching && state.keepsPages;
  if (!outcome.ok && isHere) {
    return state.wantDiscard ? discardNow(state) : fail(state, outcome.error);
  }
  if (!outcome.ok) {
    if (!state.wantDiscard) {
      state.send({ type: 'prepareReply', outcome: withHosts(state, outcome) });
    }
    return finish(state, { type: 'refused', error: state.failure ?? outcome.error });
  }
  const { endpoint, keepsPages = false } = outcome.value;
  state.keepsPages = terms !== null && (keepsPages ? outlivesAgents(terms) : isReattachable(terms));
  state.hasSaidStarted = false;
  if (endpoint['isStarting'] === true) state.reference = null;
  else noteIncoming(state, outcome.value.reference);
  if (state.wantDiscard) return discardNow(state);
  state.isReattaching = false;
  state.needsReattach = false;
  state.enter('receiving', 'receiving memory');
  // The link broke while we were preparing, so do not reply now. The source will repeat its request
  // after it reconnects, and must get only one reply.
  if (state.isCut) return;
  const keyed = terms?.digestKey === undefined ? {} : ({ usesDigestKey: true } as const);
  const { attempt } = state;
  const reply = succeeded(attempt === 0 ? endpoint : { ...endpoint, attempt });
  const held = terms?.isHeld && ({ canRecheck: true } as const);
  const runs = { takesDigestRuns: true, takesDiskRuns: true } as const;
  state.send({ type: 'prepareReply', outcome: reply, ...runs, ...keyed, ...held });
}

/** Keeps the source waiting for a slow start, or cuts that start short if the migration is over. */
export function progressed(state: DestinationState, slow?: SlowProcess): void {
  if (state.wantDiscard) {
    if (slow && state.busy === 'prepareIncoming') state.emit({ type: 'abandonStart', slow });
  } else if (state.isUndecided) state.send({ type: 'starting' });
}

/** The process that was still starting at `prepared` now waits for the VM's state. */
export function started(state: DestinationState, reference: GuestReference): void {
  if (state.phase !== 'receiving') return;
  noteIncoming(state, reference);
  state.hasSaidStarted = true;
  state.send({ type: 'started' });
}

/** The incoming VM's process died during the transfer, and a new process took its place. */
export function replaced(state: DestinationState, reference: GuestReference, reason: string): void {
  if (!state.isUndecided || state.isPostcopy) return;
  noteIncoming(state, reference);
  state.note('incoming replaced', reason);
  if (!state.wantDiscard)
    state.enter(state.phase, `the destination process was restarted: ${reason}`);
}

/** In any other phase the migration is failing or starting over, which the source hears anyway. */
export function recheck(state: DestinationState, serial: number): void {
  if (state.phase === 'receiving') state.emit({ type: 'recheck', serial });
}

export function rechecked(state: DestinationState, serial: number, outcome: Outcome<void>): void {
  if (state.phase === 'receiving')
    state.send({ type: 'rechecked', serial, outcome: withHosts(state, outcome) });
}

function withHosts<T>({ guestName, options }: DestinationState, outcome: Outcome<T>): Outcome<T> {
  return outcome.ok
    ? outcome
    : failed(notAdmitted(outcome.error, guestName, options.from, options.self));
}

/** Handles `copied`: the source has sent all pages and the device state. */
export function load(state: DestinationState): void {
  if (state.phase !== 'receiving') return;
  state.enter('loading', 'all memory received, loading the VM');
  state.busy = 'load';
  state.emit({ type: 'load' });
}

export function loaded(state: DestinationState, outcome: Outcome<void>): void {
  // Ignore the result: the incoming VM that was loading is being removed.
  if (state.busy === 'clearing') return;
  state.busy = null;
  if (state.isPostcopy) return memoryCame(state, outcome);
  // The migration was aborted during the load, and the VM is already being discarded.
  if (state.wantDiscard) return;
  if (state.phase !== 'loading') return;
  if (!outcome.ok) return fail(state, outcome.error);
  state.send({ type: 'loaded' });
  if (state.isFenced) return arrive(state);
  state.enter('loaded', 'ready to run, waiting for the source to freeze the VM');
}
