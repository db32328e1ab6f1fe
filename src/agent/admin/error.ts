/**
 * Carries a `DwcpError` across gRPC. The status has the message, and trailing metadata has the code
 * and hint.
 */
import { Metadata, status } from '@grpc/grpc-js';
import { DwcpError } from '../../util/errors.ts';
import type { CallFailure } from './failure.ts';

const ERROR_METADATA_KEY = 'dwcp-error-bin';
/** An error travels in HTTP/2 headers, which hold 64 KiB in all. These bounds leave room for the encoding. */
const DETAILS_BYTES_MAX = 2 * 1024;
const MESSAGE_BYTES_MAX = 32 * 1024;
const HINT_BYTES_MAX = 8 * 1024;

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

export function fromGrpcFailure({ code, details, metadata }: GrpcFailure): CallFailure {
  const [errorJson] = metadata?.get(ERROR_METADATA_KEY) ?? [];
  return { code, details, errorJson: errorJson?.toString() };
}
