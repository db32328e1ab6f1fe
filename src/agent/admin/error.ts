/**
 * Carries a `DwcpError` across gRPC. The status has the message, and trailing metadata has the code
 * and hint.
 */
import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { DwcpError, type ErrorCode } from '../../util/errors.ts';
import { NoAgentError } from '../no-agent-error.ts';

const ERROR_METADATA_KEY = 'dwcp-error-bin';
/** An error travels in HTTP/2 headers, which hold 64 KiB in all. These bounds leave room for the encoding. */
const DETAILS_BYTES_MAX = 2 * 1024;
const MESSAGE_BYTES_MAX = 32 * 1024;
const HINT_BYTES_MAX = 8 * 1024;
const OUTCOME_UNKNOWN_HINT =
  'The command may still take effect. Check "dwcp status" and the log of that agent before you repeat it.';

export interface GrpcFailure {
  readonly code: status;
  readonly details: string;
  readonly metadata: Metadata;
}

export function toGrpcFailure(error: unknown): GrpcFailure {
  const metadata = new Metadata();
  if (!(error instanceof DwcpError)) {
    return {
      code: status.INTERNAL,
      details: truncateText(String(error), DETAILS_BYTES_MAX),
      metadata,
    };
  }
  const message = truncateText(error.message, MESSAGE_BYTES_MAX);
  const hint = error.hint && truncateText(error.hint, HINT_BYTES_MAX);
  metadata.set(
    ERROR_METADATA_KEY,
    Buffer.from(JSON.stringify({ code: error.code, message, hint })),
  );
  const details = truncateText(message, DETAILS_BYTES_MAX);
  return { code: status.FAILED_PRECONDITION, details, metadata };
}

/**
 * Cuts out the middle of a text until its JSON encoding fits. The end is kept because it often
 * states the cause.
 */
function truncateText(text: string, bytesMax: number): string {
  let truncated = text;
  for (
    let keptLength = bytesMax >> 1;
    Buffer.byteLength(JSON.stringify(truncated)) > bytesMax;
    keptLength >>= 1
  ) {
    if (2 * keptLength < text.length)
      truncated = `${text.slice(0, keptLength)} [...] ${text.slice(-keptLength)}`;
  }
  // Cutting may split a surrogate pair, which gRPC cannot encode. Converting to UTF-8 and back
  // replaces the stray half.
  return Buffer.from(truncated).toString();
}

export function fromGrpcError(error: ServiceError, address: string): DwcpError {
  const [encodedError] = error.metadata?.get(ERROR_METADATA_KEY) ?? [];
  if (encodedError instanceof Buffer) {
    const { code, message, hint } = JSON.parse(encodedError.toString('utf8')) as {
      code: ErrorCode;
      message: string;
      hint: string | null;
    };
    return new DwcpError(code, message, hint === null ? { cause: error } : { hint, cause: error });
  }
  if (error.code === status.UNAVAILABLE && error.details.includes('certificate has expired')) {
    const what = `the certificate of the agent at ${address}, or of its CA, has expired`;
    const hint = 'Replace it as docs/how-to/certificates.md describes.';
    return new DwcpError('ERR_DWCP_IDENTITY', what, { hint, cause: error });
  }
  if (error.code === status.UNAVAILABLE) {
    // gRPC appends "Resolution note:" even when the note is empty.
    const details = error.details.replace(/ Resolution note: *$/, '');
    const what = `no agent answers at ${address}: ${details}`;
    const wasConnected = /^(?:Connection dropped|read ECONNRESET)/.test(details);
    if (!wasConnected) return new NoAgentError(what, error);
    const hint = OUTCOME_UNKNOWN_HINT;
    return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, { hint, cause: error });
  }
  if (error.code === status.DEADLINE_EXCEEDED) {
    return new DwcpError('ERR_DWCP_TIMEOUT', `the agent at ${address} did not answer in time`, {
      hint: OUTCOME_UNKNOWN_HINT,
      cause: error,
    });
  }
  if (error.code === status.UNIMPLEMENTED) {
    const what = `the agent at ${address} lacks this command or option`;
    const hint =
      'Upgrade that agent. If it runs a release before 0.4.0, upgrade it to 0.4.0 first.';
    return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint, cause: error });
  }
  if (error.code === status.RESOURCE_EXHAUSTED) {
    const what = `a message to or from the agent at ${address} is too large: ${error.details}`;
    const hint = "Shorten the command's arguments, such as a VM's definition or rules.";
    return new DwcpError('ERR_DWCP_PROTOCOL', what, { hint, cause: error });
  }
  return new DwcpError('ERR_DWCP_PROTOCOL', `the agent at ${address} failed: ${error.details}`, {
    hint: "See that agent's log for the cause.",
    cause: error,
  });
}
