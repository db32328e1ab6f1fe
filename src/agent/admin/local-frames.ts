/**
 * The wire format of the local socket, which has one connection for each call. The command sends the
 * method's name, its requests and an end. The agent sends its responses and an end, which holds the
 * `CallFailure` if there was one. A frame is a byte for its kind, four for its length, and the payload.
 */
import type { Socket } from 'node:net';

const KINDS = ['method', 'message', 'end'] as const;
const HEADER_BYTES = 5;

export interface Frame {
  readonly kind: (typeof KINDS)[number];
  readonly payload: Buffer;
}

export class FrameTooLargeError extends Error {}

export function encodeFrame(kind: Frame['kind'], content: Buffer | string = ''): Buffer {
  const payload = typeof content === 'string' ? Buffer.from(content) : content;
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt8(KINDS.indexOf(kind));
  header.writeUInt32BE(payload.length, 1);
  return Buffer.concat([header, payload]);
}

/** Ends with the connection, and reads from it only while the caller asks for more. */
export async function* readFrames(socket: Socket, bytesMax: number): AsyncGenerator<Frame, void> {
  let chunks: Buffer[] = [];
  let bufferedBytes = 0;
  let neededBytes = HEADER_BYTES;
  for await (const chunk of socket.iterator({ destroyOnReturn: false })) {
    chunks.push(chunk);
    bufferedBytes += chunk.length;
    if (bufferedBytes < neededBytes) continue;
    let rest = Buffer.concat(chunks);
    while (rest.length >= HEADER_BYTES) {
      const kind = KINDS[rest.readUInt8()];
      const payloadBytes = rest.readUInt32BE(1);
      if (kind === undefined) throw new Error('a frame of an unknown kind');
      if (payloadBytes > bytesMax) throw new FrameTooLargeError(`${payloadBytes} bytes`);
      neededBytes = HEADER_BYTES + payloadBytes;
      if (rest.length < neededBytes) break;
      yield { kind, payload: rest.subarray(HEADER_BYTES, neededBytes) };
      rest = rest.subarray(neededBytes);
      neededBytes = HEADER_BYTES;
    }
    chunks = [rest];
    bufferedBytes = rest.length;
  }
}
