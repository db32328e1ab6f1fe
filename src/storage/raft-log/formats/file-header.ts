/**
 * The header of every log file: `magic, version, length, crc32c`, then the owner's identity and the
 * fields of the file's kind. The layout of the first 16 bytes never changes, so that a newer file
 * can be told from a damaged file.
 */
import type { RaftLogIdentity } from '../../../protocols/raft/log-storage.ts';
import { DwcpError } from '../../../util/errors.ts';
import { ByteReader } from '../byte-reader.ts';
import { ByteWriter } from '../byte-writer.ts';
import { crc32c } from '../crc32c.ts';
import { corruptLogError } from '../log-error.ts';

const FORMAT_VERSION = 1;
const HEADER_PREFIX_BYTES = 16;
const GROUP_NAME_BYTES_MAX = 256;

/** The magic numbers that start each kind of log file. None resembles zeros or plain text. */
export const MAGIC_SEGMENT = 0x53574344;
export const MAGIC_VOTE = 0x56574344;
export const MAGIC_SNAPSHOT = 0x50574344;

export function writeFileHeader(
  magic: number,
  identity: RaftLogIdentity,
  writeBody: (to: ByteWriter) => void,
): Uint8Array {
  const to = new ByteWriter(512);
  to.u32(magic);
  to.u32(FORMAT_VERSION);
  to.u32(0);
  to.u32(0);
  to.text(identity.group);
  to.u64(identity.replica);
  writeBody(to);
  to.overwriteU32At(8, to.length - HEADER_PREFIX_BYTES);
  to.overwriteU32At(12, headerCrc(to.written));
  return to.written;
}

/**
 * Returns a reader positioned after the identity, and the header's end. Throws `ERR_DWCP_CORRUPT`
 * for damage, `ERR_DWCP_VERSION` for another format and `ERR_DWCP_STORAGE` for another replica's
 * file.
 */
export function readFileHeader(
  bytes: Uint8Array,
  at: number,
  magic: number,
  identity: RaftLogIdentity,
  file: string,
): { readonly body: ByteReader; readonly end: number; readonly crc: number } {
  const prefix = new ByteReader(bytes, at);
  const hasExpectedMagic = prefix.u32() === magic;
  const version = prefix.u32();
  const length = prefix.u32();
  const crc = prefix.u32();
  const isHeaderComplete = hasExpectedMagic && !prefix.failed && length <= prefix.left;
  const end = at + HEADER_PREFIX_BYTES + length;
  if (!isHeaderComplete || headerCrc(bytes.subarray(at, end)) !== crc) {
    throw corruptLogError(file, at, 'its header is damaged');
  }
  if (version !== FORMAT_VERSION) {
    const message = `unsupported file format of the cluster log: ${file}, offset ${at + 4}: format ${version}, this program reads ${FORMAT_VERSION}`;
    const hint =
      'A newer dwcp wrote this log: run that release, or give this one another data directory.';
    throw new DwcpError('ERR_DWCP_VERSION', message, { hint });
  }
  const body = new ByteReader(bytes, at + HEADER_PREFIX_BYTES, end);
  const group = body.text(GROUP_NAME_BYTES_MAX);
  const replica = body.u64();
  if (body.failed) throw corruptLogError(file, at, 'its header is damaged');
  if (group !== identity.group || replica !== identity.replica) {
    const message = `${file}, offset ${at + HEADER_PREFIX_BYTES}: this cluster state file belongs to another host or cluster: to member ${replica} of "${group}", not to member ${identity.replica} of "${identity.group}"`;
    const hint = 'Check the data directory: it must never be used by another host or cluster.';
    throw new DwcpError('ERR_DWCP_STORAGE', message, { hint });
  }
  return { body, end, crc };
}

/** The CRC of the header without its CRC field. */
function headerCrc(header: Uint8Array): number {
  return crc32c(header, HEADER_PREFIX_BYTES, header.length, crc32c(header, 0, 12));
}
