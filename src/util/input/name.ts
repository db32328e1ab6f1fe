/** Validates the names of VMs, nodes and operators. */
import type { Validator } from './validator.ts';

/**
 * A VM's name must fit into a file name with a suffix of up to 15 bytes, and into the name of a
 * memfd.
 */
export const GUEST_NAME_BYTES_MAX = 240;
const OPERATOR_NAME_BYTES_MAX = 255;

/** No control characters, line separators, slashes or lone surrogates. */
const GUEST_NAME_PATTERN = /^(?!\.{1,2}$)(?=.*\S)[^/\p{Cc}\p{Cs}\p{Zl}\p{Zp}]+$/u;
const NODE_ID_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/;

/** Any name that libvirt and Proxmox accept, such as "Web Server 01" or "données". */
export const guestName: Validator<string> = {
  allowed: `a name of 1 to ${GUEST_NAME_BYTES_MAX} bytes without "/" and control characters, such as "Web Server 01"`,
  read: (value) => {
    const isName = typeof value === 'string' && GUEST_NAME_PATTERN.test(value);
    return isName && utf8Length(value) <= GUEST_NAME_BYTES_MAX ? value : null;
  },
};

/** Restricted, because a node id is used in certificates, actor paths and file names. */
export const nodeId: Validator<string> = {
  allowed: 'a node id: 1 to 63 letters, digits, ".", "-" and "_", such as host-a',
  read: (value) => (typeof value === 'string' && NODE_ID_PATTERN.test(value) ? value : null),
};

/** The name of the operator who gave a command, as the replicated log records it. */
export const operatorName: Validator<string> = {
  allowed: `a name of 1 to ${OPERATOR_NAME_BYTES_MAX} bytes`,
  read: (value) => {
    const isText = typeof value === 'string' && /^\P{Cs}+$/u.test(value);
    return isText && utf8Length(value) <= OPERATOR_NAME_BYTES_MAX ? value : null;
  },
};

/** A path: not empty, and without the zero byte that no kernel accepts. */
export const path: Validator<string> = {
  allowed: 'the path of a file or directory',
  read: (value) => {
    return typeof value === 'string' && value !== '' && !value.includes('\0') ? value : null;
  },
};

/** One command-line argument. */
export const commandArgument: Validator<string> = {
  allowed: 'text without a zero byte',
  read: (value) => (typeof value === 'string' && !value.includes('\0') ? value : null),
};

/** Quotes a name for a shell where necessary. */
export function shellQuote(name: string): string {
  return /^[A-Za-z0-9._-]+$/.test(name) && !name.startsWith('-')
    ? name
    : `'${name.replaceAll("'", "'\\''")}'`;
}

function utf8Length(text: string): number {
  return new TextEncoder().encode(text).length;
}
