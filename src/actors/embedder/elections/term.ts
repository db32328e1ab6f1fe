/** The signal and the lease of one term, and the errors that its end causes. */

import type { Lease, Term } from '../../../api.ts';
import type { TermEndReason } from '../../../protocols/elections/candidacy.ts';
import { leaseLostError } from '../../../protocols/ownership/guards.ts';
import { DwcpError, type ErrorCode, isAbortError } from '../../../util/errors.ts';

const TERM_END_REASONS: Readonly<Record<TermEndReason, string>> = {
  expired: 'this host could not renew it in time',
  deposed: 'the cluster has ended its term',
  failed: 'the callback threw',
  withdrawn: 'the candidacy has ended',
};

/** With these a call fails when its host loses the lease, is cut off or stops. */
const TERM_END_ERROR_CODES: readonly ErrorCode[] = [
  ...(['ERR_DWCP_LEASE_LOST', 'ERR_DWCP_CLOSED', 'ERR_DWCP_CANCELLED'] as const),
  ...(['ERR_DWCP_TIMEOUT', 'ERR_DWCP_NO_QUORUM', 'ERR_DWCP_PEER_UNREACHABLE'] as const),
];

/** For each node's log: whether the callback of an election has a term there right now. */
export const activeTermCheckByLog: WeakMap<object, (name: string) => boolean> = new WeakMap();

const termSignalByLease = new WeakMap<Lease, AbortSignal>();

/**
 * After a pause of the process, the holder's code may run before any timer. So whoever asks the
 * signal whether it is aborted first makes `checkLease` read the clock.
 */
export function createTerm(lease: Lease, signal: AbortSignal, checkLease: () => void): Term {
  const leaseCheckingGetter = (key: keyof AbortSignal): PropertyDescriptor => ({
    get: () => {
      if (!Reflect.get(AbortSignal.prototype, 'aborted', signal)) checkLease();
      return Reflect.get(AbortSignal.prototype, key, signal);
    },
  });
  Object.defineProperties(signal, {
    aborted: leaseCheckingGetter('aborted'),
    reason: leaseCheckingGetter('reason'),
    throwIfAborted: leaseCheckingGetter('throwIfAborted'),
  });
  termSignalByLease.set(lease, signal);
  return { signal, lease: Object.freeze(lease) };
}

/**
 * Copies the lease, which the caller could change while the call waits. Throws if its term is known
 * to have ended; about a copy, only the log can decide.
 */
export function copyLeaseOrThrow(what: string, lease: Lease): Lease {
  if (termSignalByLease.get(lease)?.aborted) throw leaseLostError(what, lease);
  return { name: lease.name, token: lease.token, cluster: lease.cluster };
}

export function termEndedError(name: string, why: TermEndReason): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LEASE_LOST',
    `the lease "${name}" is lost: ${TERM_END_REASONS[why]}`,
    {
      hint: 'Stop the work of this term. The callback runs again if this host wins another.',
    },
  );
}

export function isCausedByTermEnd(thrown: unknown, signal: AbortSignal): boolean {
  if (!signal.aborted) return false;
  if (thrown instanceof DwcpError) return TERM_END_ERROR_CODES.includes(thrown.code);
  return isAbortError(thrown);
}
