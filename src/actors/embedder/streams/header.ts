/** A stream's header travels as JSON text, and only the handler's side turns it into a value. */
import { STREAM_LIMITS } from '../../../protocols/streams/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import { describeThrown } from '../actors/codec.ts';
import { toBoundedJson } from '../json.ts';

const { headerBytes } = STREAM_LIMITS;

/** Throws `ERR_DWCP_USAGE` or `ERR_DWCP_LIMIT`. */
export function encodeHeader(header: unknown): string {
  let text: string | null;
  try {
    text = toBoundedJson(header, 'header', headerBytes);
  } catch (cause) {
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `the header of a stream is invalid: ${describeThrown(cause)}`,
      {
        cause,
        hint: 'Make it of plain objects, arrays, strings, finite numbers, booleans and null.',
      },
    );
  }
  if (text !== null) return text;
  const what = `the header of a stream is larger than ${formatBytes(headerBytes)} of JSON`;
  throw new DwcpError('ERR_DWCP_LIMIT', what, {
    hint: 'Send the rest in the stream.',
    isRetryable: false,
  });
}

/** Whether a peer's text holds a value that `encodeHeader` accepts. */
export function isValidHeaderJson(text: string): boolean {
  try {
    return (
      text.length <= headerBytes && toBoundedJson(JSON.parse(text), 'header', headerBytes) !== null
    );
  } catch {
    return false;
  }
}
