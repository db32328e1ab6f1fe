/** Turns a failed call into the error that the command shows, whichever channel it took. */
import { DwcpError, type ErrorCode } from '../../util/errors.ts';
import { NoAgentError } from '../no-agent-error.ts';

/** gRPC's numbers. Importing them would load all of gRPC. */
export const FAILURE_CODES = {
  deadlineExceeded: 4,
  tooLarge: 8,
  unimplemented: 12,
  internal: 13,
  unavailable: 14,
} as const;
/** gRPC's words for a connection that broke during a call. */
export const CONNECTION_DROPPED = 'Connection dropped';
const OUTCOME_UNKNOWN_HINT =
  'The command may still take effect. Check "dwcp status" and the log of that agent before you repeat it.';

export interface CallFailure {
  readonly code: number;
  readonly details: string;
  /** The `DwcpError` with which the agent refused the call. */
  readonly errorJson?: string | undefined;
}

export function errorOfFailure(failure: CallFailure, address: string, cause?: unknown): DwcpError {
  if (failure.errorJson !== undefined) {
    const { code, message, hint } = JSON.parse(failure.errorJson) as {
      code: ErrorCode;
      message: string;
      hint: string | null;
    };
    return new DwcpError(code, message, hint === null ? { cause } : { hint, cause });
  }
  if (
    failure.code === FAILURE_CODES.unavailable &&
    failure.details.includes('certificate has expired')
  ) {
    const what = `the certificate of the agent at ${address}, or of its CA, has expired`;
    const hint = 'Replace it as docs/how-to/certificates.md describes.';
    return new DwcpError('ERR_DWCP_IDENTITY', what, { hint, cause });
  }
  if (failure.code === FAILURE_CODES.unavailable) {
    // gRPC appends "Resolution note:" even when the note is empty.
    const details = failure.details.replace(/ Resolution note: *$/, '');
    const what = `no agent answers at ${address}: ${details}`;
    const wasConnected =
      details.startsWith(CONNECTION_DROPPED) || details.startsWith('read ECONNRESET');
    if (!wasConnected) return new NoAgentError(what, cause);
    const hint = OUTCOME_UNKNOWN_HINT;
    return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, { hint, cause });
  }
  if (failure.code === FAILURE_CODES.deadlineExceeded) {
    return new DwcpError('ERR_DWCP_TIMEOUT', `the agent at ${address} did not answer in time`, {
      hint: OUTCOME_UNKNOWN_HINT,
      cause,
    });
  }
  if (failure.code === FAILURE_CODES.unimplemented) {
    const what = `the agent at ${address} lacks this command or option`;
    const hint =
      'Upgrade that agent. If it runs a release before 0.4.0, upgrade it to 0.4.0 first.';
    return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint, cause });
  }
  if (failure.code === FAILURE_CODES.tooLarge) {
    const what = `a message to or from the agent at ${address} is too large: ${failure.details}`;
    const hint = "Shorten the command's arguments, such as a VM's definition or rules.";
    return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint, cause });
  }
  return new DwcpError('ERR_DWCP_PROTOCOL', `the agent at ${address} failed: ${failure.details}`, {
    hint: "See that agent's log for the cause.",
    cause,
  });
}
