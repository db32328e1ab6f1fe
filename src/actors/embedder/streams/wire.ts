/** Stream messages to and from their wire form. A peer's invalid message decodes to null. */

import { dwcp } from '#wire';
import { failure } from '../../../protocols/streams/failures.ts';
import type { StreamMessage } from '../../../protocols/streams/types.ts';
import { tryDecode } from '../../../util/protobuf.ts';
import { isValidHeaderJson } from './header.ts';
import { streamName } from './name.ts';

export function encodeStreamMessage(message: StreamMessage): Uint8Array {
  return dwcp.StreamMessage.encode({
    id: message.id,
    [message.type]: wirePayloadOf(message),
  }).finish();
}

function wirePayloadOf(message: StreamMessage): object {
  if ('failure' in message) return message.failure;
  if (message.type !== 'opening' || message.header === undefined) return message;
  return { header: { name: message.name, json: message.header } };
}

export function decodeStreamMessage(bytes: Uint8Array): StreamMessage | null {
  const wire = tryDecode(dwcp.StreamMessage, bytes);
  if (wire === null) return null;
  const { id, opening, writing, ended, aborted, reading, succeeded, failed } = wire;
  if (!Number.isSafeInteger(id)) return null;
  if (opening) return decodeOpening(id, opening);
  if (ended) {
    const { sizeBytes } = ended;
    return Number.isSafeInteger(sizeBytes) ? { id, type: 'ended', sizeBytes } : null;
  }
  if (aborted) return { id, type: 'aborted', failure: failure(aborted.code, aborted.reason) };
  if (failed) return { id, type: 'failed', failure: failure(failed.code, failed.reason) };
  if (writing) return { id, type: 'writing' };
  if (reading) return { id, type: 'reading' };
  return succeeded ? { id, type: 'succeeded' } : null;
}

function decodeOpening(id: number, opening: dwcp.StreamOpening): StreamMessage | null {
  const name = streamName.safeParse((opening.header ?? opening).name).data ?? null;
  if (name === null) return null;
  if (!opening.header) return { id, type: 'opening', name };
  const header = opening.header.json;
  return isValidHeaderJson(header) ? { id, type: 'opening', name, header } : null;
}
