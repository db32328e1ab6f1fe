/** Why a stream fails. Both ends report the same failure, so each reason names its host. */
import { DwcpError } from '../../util/errors.ts';
import { formatValue } from '../../util/input/invalid.ts';

const HINT_BY_ERROR_CODE = {
  ERR_DWCP_NO_HANDLER: 'Call streams.accept() with this name on that host first.',
  ERR_DWCP_HANDLER_FAILED: 'Check the handler. It must read the stream to its end.',
  ERR_DWCP_CANCELLED: 'Discard the bytes that arrived, or send the stream again.',
  ERR_DWCP_LIMIT: 'Wait until other streams have finished, then open the stream again.',
  ERR_DWCP_PEER_UNKNOWN: "List the cluster's hosts with: dwcp host list",
  ERR_DWCP_PEER_UNREACHABLE: 'Send the stream again when "dwcp status" shows the host connected.',
  ERR_DWCP_CLOSED: 'Send the stream again when the node runs.',
  ERR_DWCP_NATIVE: "Check the host's free memory and its limit on open files.",
  ERR_DWCP_PROTOCOL: 'Check that both hosts run an unmodified release of dwcp.',
} as const;

export interface Failure {
  readonly code: keyof typeof HINT_BY_ERROR_CODE;
  readonly reason: string;
}

const REASON_CHARS_MAX = 500;

/** Bounds the reason. A code that streams do not use, such as a later release's, is replaced. */
export function failure(code: string, reason: string): Failure {
  return {
    code: Object.hasOwn(HINT_BY_ERROR_CODE, code) ? (code as Failure['code']) : 'ERR_DWCP_PROTOCOL',
    reason: reason.slice(0, REASON_CHARS_MAX),
  };
}

export function unreachableFailure(reason: string): Failure {
  return failure('ERR_DWCP_PEER_UNREACHABLE', reason);
}

export interface StreamLabel {
  readonly name: string;
  readonly from: string;
  readonly to: string;
}

export function describeStream({ name, from, to }: StreamLabel): string {
  return `the stream ${formatValue(name)} from ${from} to ${to}`;
}

export function streamError(
  label: StreamLabel,
  { code, reason }: Failure,
  isRetryable = true,
): DwcpError {
  return new DwcpError(code, `${describeStream(label)} failed: ${reason}`, {
    hint: HINT_BY_ERROR_CODE[code],
    isRetryable,
  });
}
