/**
 * Encodes and decodes the messages that distribute large byte arrays between hosts. Names and
 * hashes in them become file paths, so they are validated.
 */

import { dwcp } from '#wire';
import type { StateMessage } from '../../../protocols/sync/state/types.ts';
import { chunkListSchema } from '../../../transports/state/chunk-file.ts';
import { DwcpError, type ErrorCode } from '../../../util/errors.ts';
import { isNodeId } from '../../../util/input/name.ts';
import { printable } from '../../../util/printable.ts';
import { tryDecode } from '../../../util/protobuf.ts';
import { isSafeCounter } from '../../membership/wire.ts';

const ACCEPTED_PEER_ERROR_CODES: readonly ErrorCode[] = [
  'ERR_DWCP_LIMIT',
  'ERR_DWCP_CORRUPT',
  'ERR_DWCP_PEER_UNREACHABLE',
];
const REASON_LENGTH_MAX = 500;

export function encodeState({ type, ...fields }: StateMessage): Uint8Array {
  return dwcp.StateMessage.encode({ [type]: fields }).finish();
}

/** Returns null for a malformed message, or for a message type of a newer release. */
export function decodeState(body: Uint8Array): StateMessage | null {
  const { offer, report, want, sent } = tryDecode(dwcp.StateMessage, body) ?? {};
  if (offer) return offerFromWire(offer);
  if (report) return reportFromWire(report);
  const transferId = (want ?? sent)?.transferId ?? 0;
  if (!isSafeCounter(transferId)) return null;
  if (sent) return { type: 'sent', transferId };
  const { origin, name, hash } = want ?? {};
  return isNodeId(origin) && isNodeId(name) && hash?.length === 64
    ? { type: 'want', origin, name, hash, transferId }
    : null;
}

function offerFromWire(offer: dwcp.StateOffer): StateMessage | null {
  const { name, supplier, run } = offer;
  const chunks = chunkListSchema.safeParse(offer.chunks).data;
  if (!isNodeId(name) || !isNodeId(supplier) || !isSafeCounter(run) || !chunks) return null;
  return { type: 'offer', name, run, chunks, supplier };
}

function reportFromWire(report: dwcp.StateReport): StateMessage {
  const { name, run, heldBytes, fetchedBytes, isDone } = report;
  const error = report.error && errorFromWire(report.error);
  return { type: 'report', name, run, heldBytes, fetchedBytes, isDone, error };
}

function errorFromWire({ code, message }: dwcp.StateFailure): DwcpError {
  const reason = printable(message.slice(0, REASON_LENGTH_MAX));
  return new DwcpError(
    ACCEPTED_PEER_ERROR_CODES.find((knownCode) => knownCode === code) ?? 'ERR_DWCP_STORAGE',
    reason,
  );
}
