/** The refusal of a VM by the program that embeds dwcp on a host. */
import { DwcpError } from '../../util/errors.ts';

/** Other hosts recognise the refusal by this text, so it must not change. */
const EMBEDDER_REFUSAL_HINT = 'Choose another host, or remove the cause on that one.';
const REASON_LENGTH_MAX = 1_000;

/** It has the code of a failed admission check, after which a drain tries another host. */
export function embedderRefusalError(
  vm: string,
  host: string,
  why: string,
  cause?: unknown,
): DwcpError {
  const text = why
    .slice(0, REASON_LENGTH_MAX)
    .replace(/[\p{Cc}\p{Cs}]+/gu, ' ')
    .trim();
  const what = `the program on "${host}" refused "${vm}": ${text}`;
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', what, { hint: EMBEDDER_REFUSAL_HINT, cause });
}

/** If true, that host has started no process of the VM. */
export function isRefusedByEmbedder({ code, hint }: DwcpError): boolean {
  return code === 'ERR_DWCP_INCOMPATIBLE' && hint === EMBEDDER_REFUSAL_HINT;
}
