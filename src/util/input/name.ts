/** The names of VMs and nodes. Cores and `dwcp --help` import this file, so it loads no zod. */
import { utf8Length } from '../utf8.ts';

/**
 * A VM's name must fit into a file name with a suffix of up to 15 bytes, and into the name of a
 * memfd.
 */
export const GUEST_NAME_BYTES_MAX = 240;

/** No control characters, line separators, slashes or lone surrogates. */
const GUEST_NAME_PATTERN = /^(?!\.{1,2}$)(?=.*\S)[^/\p{Cc}\p{Cs}\p{Zl}\p{Zp}]+$/u;
const NODE_ID_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;

export const GUEST_NAME_RULE = `a name of 1 to ${GUEST_NAME_BYTES_MAX} bytes without "/" and control characters, such as "Web Server 01"`;
export const NODE_ID_RULE =
  'a host name: 1 to 63 letters, digits, ".", "-" and "_", such as host-a';

/** Any name that libvirt and Proxmox accept, such as "Web Server 01" or "données". */
export function isGuestName(value: unknown): value is string {
  const isName = typeof value === 'string' && GUEST_NAME_PATTERN.test(value);
  return isName && utf8Length(value) <= GUEST_NAME_BYTES_MAX;
}

/** Restricted, because a node id is used in certificates, actor paths and file names. */
export function isNodeId(value: unknown): value is string {
  return typeof value === 'string' && NODE_ID_PATTERN.test(value);
}

/** What an operator may choose for one disk of a migration. */
export function isDiskChoice(value: unknown): value is string {
  return typeof value === 'string' && /^(?:copy|shared|\/[^\0]*)$/.test(value);
}
