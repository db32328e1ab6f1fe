/**
 * Why a message was not handled. A refusal is plain data, because it crosses links, and because a
 * flood is refused too often to build an error each time.
 */
import { DwcpError } from '../../util/errors.ts';

const HINT_BY_CODE = {
  ERR_DWCP_LIMIT: 'Send fewer or smaller messages. Use node.streams for large data.',
  ERR_DWCP_PROTOCOL: 'Check that both hosts use compatible message types and releases.',
  ERR_DWCP_NO_HANDLER: 'List the actor in the "actors" option of startNode on that host.',
  ERR_DWCP_HANDLER_FAILED: 'The actor restarts by itself. The log of that host has the exception.',
  ERR_DWCP_PEER_UNKNOWN: 'node.groupMembers() lists the hosts of the cluster.',
  ERR_DWCP_PEER_UNREACHABLE: 'The link reconnects automatically. No message is sent twice.',
  ERR_DWCP_GUEST_UNKNOWN: 'node.owners() lists the VMs of the cluster.',
  ERR_DWCP_NOT_OWNER: 'No handler has seen the message, so it is safe to send it again.',
  ERR_DWCP_TIMEOUT: 'No handler has seen the message, so it is safe to send it again.',
} as const;

const REASON_LENGTH_MAX = 300;

export interface Refusal {
  readonly code: keyof typeof HINT_BY_CODE;
  readonly why: string;
  /** Repeating the message will not help, whatever the code suggests. */
  readonly isPermanent?: true;
}

/** Bounds the text, and takes a code that this release does not know as `ERR_DWCP_PROTOCOL`. */
export function refusal(code: string, why: string, isPermanent = false): Refusal {
  const knownCode = Object.hasOwn(HINT_BY_CODE, code)
    ? (code as Refusal['code'])
    : 'ERR_DWCP_PROTOCOL';
  return {
    code: knownCode,
    why: why.slice(0, REASON_LENGTH_MAX),
    ...(isPermanent && { isPermanent }),
  };
}

export function refusalError(actor: string, host: string, cause: Refusal): DwcpError {
  const { code, why, isPermanent } = cause;
  const message = `a message to actor "${actor}" on ${host} failed: ${why}`;
  return new DwcpError(code, message, {
    hint: HINT_BY_CODE[code],
    ...(isPermanent && { isRetryable: false }),
  });
}
