/** Builds encrypted frames by hand, and parses them from recorded traffic. */
import type { FrameEncryptor } from '../../src/native.ts';
import { FRAME_TYPE, type FrameFields, HEADER_BYTES, headerCheck } from './frames.ts';

export const ENCRYPTION_OVERHEAD_BYTES = 28;
export const ENCRYPTED_FLAG = 0x100;
const NONCE_BYTES = 12;
const MAGIC = 0x42435744;

/** Encrypts a frame as a peer with these keys would. The sealed bit is added to `flags`. */
export function encryptedFrame(
  encryptor: FrameEncryptor,
  fields: FrameFields,
  body: Uint8Array,
): Buffer {
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt32LE(MAGIC, 0);
  header.writeUInt8(1, 4);
  header.writeUInt8(fields.type, 5);
  header.writeUInt32LE(body.length + ENCRYPTION_OVERHEAD_BYTES, 8);
  header.writeUInt32LE(fields.epoch ?? 1, 12);
  header.writeBigUInt64LE(BigInt(fields.transferId ?? 0), 16);
  header.writeBigUInt64LE(BigInt(fields.seq ?? 0), 24);
  const flags = (fields.flags ?? 0) | ENCRYPTED_FLAG;
  if (fields.type === FRAME_TYPE.ack) {
    header.writeBigUInt64LE(BigInt(fields.credit ?? 0), 32);
    header.writeUInt16LE(flags, 40);
  } else {
    header.writeUInt16LE(fields.mapEntries ?? 0, 32);
    header.writeUInt16LE(flags, 34);
    header.writeUInt32LE(fields.rawBytes ?? 0, 36);
    header.writeUInt32LE(fields.rawBytes ?? 0, 40);
  }
  header.writeUInt16LE(headerCheck(header), 6);
  const isChunk = fields.type === FRAME_TYPE.chunkPages || fields.type === FRAME_TYPE.chunkBytes;
  const encrypted = isChunk
    ? encryptor.encryptChunk(header, body)
    : encryptor.encryptSmall(header, body);
  return Buffer.concat([header, encrypted.nonce, encrypted.body, encrypted.tag]);
}

export interface WireFrame {
  readonly type: number;
  readonly transferId: number;
  readonly seq: number;
  readonly isEncrypted: boolean;
  readonly nonce: string;
  readonly bytes: Buffer;
}

/** Parses the frames of one direction of a connection, ignoring a truncated last frame. */
export function framesIn(wire: Buffer): WireFrame[] {
  const frames: WireFrame[] = [];
  for (let at = 0; at + HEADER_BYTES <= wire.length; ) {
    const header = wire.subarray(at, at + HEADER_BYTES);
    const end = at + HEADER_BYTES + header.readUInt32LE(8);
    if (end > wire.length) break;
    const type = header.readUInt8(5);
    const flags = header.readUInt16LE(type === FRAME_TYPE.ack ? 40 : 34);
    frames.push({
      type,
      transferId: Number(header.readBigUInt64LE(16)),
      seq: Number(header.readBigUInt64LE(24)),
      isEncrypted: (flags & ENCRYPTED_FLAG) !== 0,
      nonce: wire.subarray(at + HEADER_BYTES, at + HEADER_BYTES + NONCE_BYTES).toString('hex'),
      bytes: wire.subarray(at, end),
    });
    at = end;
  }
  return frames;
}
