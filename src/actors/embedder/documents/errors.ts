/** The errors of `node.documents`. `what` names the call, such as `write the document "a" of "b"`. */

import type { Lease } from '../../../ports/lease.ts';
import {
  COLLECTION_LIMITS,
  type DocumentWrite,
  type WriteResult,
} from '../../../ports/ownership/collections.ts';
import {
  BATCH_BYTES_MAX,
  CALL_QUEUE_LIMITS,
} from '../../../protocols/ownership/collections/call-queue.ts';
import { leaseLostError } from '../../../protocols/ownership/guards.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';

/** Null if the write took effect. */
export function writeErrorOf(
  what: string,
  { ifRevision, ifHeld }: DocumentWrite,
  { verdict, revision }: WriteResult,
): DwcpError | null {
  switch (verdict) {
    case 'written':
      return null;
    case 'conflict': {
      const actualState = revision === 0 ? 'it does not exist' : `it has revision ${revision}`;
      const why = `${actualState}, but ifRevision is ${ifRevision}`;
      return new DwcpError('ERR_DWCP_CONFLICT', `cannot ${what}: ${why}`, {
        hint: 'Read the document again, and repeat the change if it is still needed.',
      });
    }
    case 'leaseLost':
      return leaseLostError(what, ifHeld as Lease);
    case 'full': {
      const { documents, totalBytes } = COLLECTION_LIMITS;
      const why = `all collections together may hold ${documents} documents and ${formatBytes(totalBytes)}`;
      return new DwcpError('ERR_DWCP_LIMIT', `cannot ${what}: ${why}`, {
        hint: 'Delete or shorten some documents.',
        isRetryable: false,
      });
    }
    case 'notVouched': {
      const why = 'under consensus "pbft", more voters must submit the same write';
      return new DwcpError('ERR_DWCP_CONSENT', `cannot ${what} yet: ${why}`, {
        hint: 'The request is recorded. Make the same call on other voters: it takes effect once f + 1 have made it.',
      });
    }
    case 'otherSeat': {
      const why = 'under consensus "pbft", only voters may write';
      return new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot ${what}: ${why}`, {
        hint: 'Make the call on the voters. List them with: dwcp group list',
      });
    }
  }
}

export function queueFullError(what: string): DwcpError {
  const why = `this host already queues its limit of ${CALL_QUEUE_LIMITS.calls} calls or ${formatBytes(CALL_QUEUE_LIMITS.bytes)}`;
  return new DwcpError('ERR_DWCP_LIMIT', `cannot ${what}: ${why}`, {
    hint: 'Wait for earlier calls to finish, then try again.',
  });
}

export function transactionTooLargeError(): DwcpError {
  const why = `it may have ${COLLECTION_LIMITS.writesPerBatch} writes and ${formatBytes(BATCH_BYTES_MAX)}`;
  return new DwcpError('ERR_DWCP_LIMIT', `the commit is too large: ${why}`, {
    hint: 'Split it into several commits.',
    isRetryable: false,
  });
}

export function noTransactionsError(hosts: readonly string[]): DwcpError {
  const what = `cannot commit several writes at once until dwcp 0.4.0 or later has run on ${hosts.join(', ') || 'every host'}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Upgrade the agents there, or remove a dead host with: dwcp group remove',
  });
}

export function compactedError(position: number): DwcpError {
  const what = `the watch cannot go on, because this host does not have every change after ${position}, or that position is another cluster's`;
  return new DwcpError('ERR_DWCP_COMPACTED', what, {
    hint: 'Forget what you have seen, and watch again without "after".',
  });
}

export function timeoutError(what: string, why: string, isWrite: boolean): DwcpError {
  const outcome = isWrite ? ', so the outcome is unknown' : '';
  return new DwcpError('ERR_DWCP_TIMEOUT', `the call to ${what} timed out${outcome}: ${why}`, {
    hint: isWrite
      ? 'The write may still take effect. Read the document on this host to find out.'
      : 'Check the cluster with "dwcp status", then try again.',
  });
}
