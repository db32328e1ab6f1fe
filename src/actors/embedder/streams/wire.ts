/** Stream messages to and from their wire form. A peer's invalid message decodes to null. */
import { dwcp } from '#wire';
import { type Failure, failure } from '../../../protocols/streams/failures.ts';
import type { StreamMessage } from '../../../protocols/streams/types.ts';
import { streamName } from './name.ts';

export function encodeStreamMessage(message: StreamMessage): Uint8Array {
  const state = 'failure' in message ? message.failure : message;
  return dwcp.StreamMessage.encode({ id: message.id, [message.type]: state }).finish();
}

export function decodeStreamMessage(bytes: Uint8Array): StreamMessage | null {
  let wire: dwcp.StreamMessage;
  try {
    wire = dwcp.StreamMessage.decode(bytes);
  } catch {
    return null;
  }
  const { id, opening, writing, ended, aborted, reading, succeeded, failed } = wire;
  if (!Number.isSafeInteger(id)) return null;
  if (opening) {
    const name = streamName.read(opening.name);
    return name === null ? null : { id, type: 'opening', name };
  }
  if (ended) {
    const sizeBytes = ended.sizeBytes ?? 0;
    return Number.isSafeInteger(sizeBytes) ? { id, type: 'ended', sizeBytes } : null;
  }
  if (aborted) return { id, type: 'aborted', failure: failureOf(aborted) };
  if (failed) return { id, type: 'failed', failure: failureOf(failed) };
  if (writing) return { id, type: 'writing' };
  if (reading) return { id, type: 'reading' };
  return succeeded ? { id, type: 'succeeded' } : null;
}

function failureOf({ code, reason }: dwcp.IStreamFailure): Failure {
  return failure(code ?? '', reason ?? '');
}
