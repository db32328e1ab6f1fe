/** One error class, with a code for each failure to which some caller can react. */

import { exhaustionHint } from './exhaustion.ts';

/** The stable code of a {@link DwcpError}. The reference of errors explains each one. */
export type ErrorCode =
  | 'ERR_DWCP_USAGE' // wrong command line: exit 2
  | 'ERR_DWCP_CONFIG' // configuration refused: names the key's path and the allowed values
  | 'ERR_DWCP_IDENTITY' // key or certificate missing, unreadable, wrong or not signed by our CA
  | 'ERR_DWCP_VERSION' // no common protocol version
  | 'ERR_DWCP_FEATURE' // the peer requires a feature that we do not know; names it
  | 'ERR_DWCP_PROTOCOL' // malformed or out-of-order bytes from a peer, a file or QEMU
  | 'ERR_DWCP_CORRUPT' // a checksum did not match
  | 'ERR_DWCP_PEER_UNREACHABLE' // the peer cannot be reached, or the link was lost
  | 'ERR_DWCP_PEER_UNKNOWN' // no such node in the configuration
  | 'ERR_DWCP_LISTEN' // the address is in use or does not belong to this host
  | 'ERR_DWCP_NATIVE' // the native addon refused; carries errno
  | 'ERR_DWCP_UNSUPPORTED' // this host or VM cannot do that; the hint names an alternative
  | 'ERR_DWCP_LIMIT' // a configured limit was reached
  | 'ERR_DWCP_GUEST_UNKNOWN' // no such guest on this host
  | 'ERR_DWCP_GUEST_STATE' // the guest is in a state that does not allow this
  | 'ERR_DWCP_GUEST_BUSY' // somebody else's job, such as a backup, keeps the VM from migrating
  | 'ERR_DWCP_GUEST_FAILED' // the guest's process died or its control socket failed
  | 'ERR_DWCP_QEMU_MISSING' // no usable qemu-system; says how to get one
  | 'ERR_DWCP_QMP' // QEMU refused a QMP command
  | 'ERR_DWCP_INCOMPATIBLE' // preflight: machine type, CPU model, RAM blocks, page size differ
  | 'ERR_DWCP_NO_ROOM' // preflight: the destination lacks memory
  | 'ERR_DWCP_LOCAL_DISK' // preflight: a writable local disk not declared shared
  | 'ERR_DWCP_NOT_MOUNTED' // a VM's files are below a mount point that is not up
  | 'ERR_DWCP_NOT_CONVERGING' // the VM dirties memory faster than the link can carry it
  | 'ERR_DWCP_CANCELLED' // the operator cancelled
  | 'ERR_DWCP_MIGRATION_UNKNOWN' // no such migration
  | 'ERR_DWCP_OUTCOME_UNKNOWN' // the source VM is frozen, and this host does not know yet who owns or runs it
  | 'ERR_DWCP_NO_QUORUM' // no quorum: running VMs continue, but none starts or migrates
  | 'ERR_DWCP_CONSENT' // under PBFT: more voters must request the same change
  | 'ERR_DWCP_STUCK' // under PBFT: every voter was primary in turn, and no request was executed
  | 'ERR_DWCP_QUARANTINE' // the destination has provably misbehaved, or its suspicion score is too high
  | 'ERR_DWCP_NOT_OWNER' // the replicated log says that another host owns the VM
  | 'ERR_DWCP_VERIFY_FAILED' // pages differed before the switchover, so the VM stayed
  | 'ERR_DWCP_ARRIVED_DIFFERENT' // pages differed after the switchover; the VM runs at its destination
  | 'ERR_DWCP_PLACEMENT' // a plan leaves VMs where they are, or there is no such plan
  | 'ERR_DWCP_STORAGE' // disk full, permission, fsync failure in the data directory
  | 'ERR_DWCP_CONFLICT' // a compare-and-set found another revision
  | 'ERR_DWCP_COMPACTED' // a watch would have to skip changes
  | 'ERR_DWCP_LEASE_LOST' // the term of an election has ended
  | 'ERR_DWCP_NO_HANDLER' // the host runs no such actor, or accepts no such stream
  | 'ERR_DWCP_HANDLER_FAILED' // the embedder's actor, stream handler or subscriber threw
  | 'ERR_DWCP_FENCING' // a host could not power off a dead host
  | 'ERR_DWCP_INTERNAL' // a bug of dwcp ended one operation
  | 'ERR_DWCP_TIMEOUT'
  | 'ERR_DWCP_CLOSED'; // used after it was stopped

/** The optional parts of a {@link DwcpError}. */
export interface DwcpErrorOptions {
  /** A remedy for the reader, as a full sentence. */
  readonly hint?: string;
  readonly cause?: unknown;
  /** Linux errno name such as `ENOSPC`, where the kernel said it. */
  readonly errno?: string;
  /** Overrides what the code implies. */
  readonly isRetryable?: boolean;
}

const RETRYABLE_CODES: ReadonlySet<ErrorCode> = new Set([
  'ERR_DWCP_TIMEOUT',
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_NO_QUORUM',
  'ERR_DWCP_STUCK',
  'ERR_DWCP_LIMIT',
  'ERR_DWCP_GUEST_BUSY',
  'ERR_DWCP_HANDLER_FAILED',
]);

/** Any call can run into a limit of the system, and the caller's own remedy would then mislead. */
function hintFor(message: string, { hint, errno, cause }: DwcpErrorOptions): string | null {
  const code = errno ?? (cause as { code?: string } | null | undefined)?.code;
  const remedy = exhaustionHint(`${code} ${message}`);
  return remedy === null || hint?.includes(remedy) ? (hint ?? null) : remedy;
}

/** The error of every failed call. Branch on `code`; `hint` tells a person what to do. */
export class DwcpError extends Error {
  override readonly name = 'DwcpError';
  readonly code: ErrorCode;
  readonly hint: string | null;
  readonly errno: string | null;
  /**
   * The same call may succeed later without anybody's intervention. The failed call may still have
   * taken effect, so repeat only what is safe to do twice.
   */
  declare readonly isRetryable: boolean;

  constructor(code: ErrorCode, message: string, options: DwcpErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.code = code;
    this.hint = hintFor(message, options);
    this.errno = options.errno ?? null;
    // Not enumerable, so that it stays out of an error's JSON, which programs compare.
    const value = options.isRetryable ?? RETRYABLE_CODES.has(code);
    Object.defineProperty(this, 'isRetryable', { value, writable: true, configurable: true });
  }
}

/** The result of an operation that can fail: a value or an error, returned instead of thrown. */
export type Outcome<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly error: DwcpError };

export function succeeded<T>(value: T): Outcome<T> {
  return { ok: true, value };
}

export function failed<T = never>(error: DwcpError): Outcome<T> {
  return { ok: false, error };
}

/**
 * Returns the result of `work`, or the `DwcpError` that it throws. Any other exception is a bug,
 * and is rethrown.
 */
export function outcomeOf<T>(work: () => T): Outcome<T> {
  try {
    return succeeded(work());
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

/**
 * The callback of an asynchronous operation. It is called exactly once. A port never calls it
 * from inside the call that started the operation.
 */
export type Completion<T> = (outcome: Outcome<T>) => void;

/** Node's own calls reject with this error when their signal is aborted. */
export function isAbortError(thrown: unknown): boolean {
  return thrown instanceof Error && thrown.name === 'AbortError';
}

/** For work whose failure needs no explanation, such as reading about a process that may have ended. */
export function nullOnError<T>(work: () => T): T | null {
  try {
    return work();
  } catch {
    return null;
  }
}
