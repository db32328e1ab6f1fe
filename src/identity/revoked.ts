/** The revoked peers: those in this host's `revokedFile` and those in the CA's CRL. */

import type { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';
import { isNodeId } from '../util/input/name.ts';
import type { IdentityFiles } from './files.ts';
import { nodeIdOf } from './node-id.ts';
import {
  checkCrlNotOlder,
  normalizeSerial,
  REVOKED_CERTIFICATES_MAX,
  type RevocationList,
  readRevocationList,
} from './revocation-list.ts';

const SERIAL_PATTERN = /^[\da-f]+(?::[\da-f]+)*$/i;

export class RevokedIdentities {
  readonly list: RevocationList | null;
  /** The node ids and serial numbers from `revokedFile`. */
  readonly #revokedFileEntries: ReadonlySet<string>;
  readonly #revokedFileSerials: ReadonlySet<string>;

  constructor(names: readonly string[], list: RevocationList | null) {
    this.list = list;
    this.#revokedFileEntries = new Set(names);
    this.#revokedFileSerials = new Set(names.map(normalizeSerial));
  }

  has(certificate: X509Certificate): boolean {
    const serial = normalizeSerial(certificate.serialNumber);
    if (this.list?.serials.has(serial) === true || this.#revokedFileSerials.has(serial))
      return true;
    return this.#revokedFileEntries.size > 0 && this.#revokedFileEntries.has(nodeIdOf(certificate));
  }
}

export const NONE_REVOKED: RevokedIdentities = new RevokedIdentities([], null);

/** Not with `renew`, so that losing the CA's host locks nobody out. */
export function enforcesCrlExpiry({ renew, allowsExpiredCrl }: IdentityFiles): boolean {
  return renew !== true && allowsExpiredCrl !== true;
}

export function readRevokedIdentities(
  files: IdentityFiles,
  authorityPem: string,
  currentRevoked: RevokedIdentities | null,
): RevokedIdentities {
  const { revokedFile, crlFile } = files;
  const names = revokedFile === undefined ? [] : readRevokedFileEntries(revokedFile);
  if (crlFile === undefined && files.renew === true) {
    throw new DwcpError('ERR_DWCP_CONFIG', 'identity.renew needs identity.crlFile', {
      hint: "Copy the CA's crl.pem to this host, and name it in identity.crlFile.",
    });
  }
  if (crlFile === undefined) return new RevokedIdentities(names, null);
  const currentList = currentRevoked?.list ?? null;
  if (files.isCrlOptional === true && currentList === null && !existsSync(crlFile))
    return new RevokedIdentities(names, null);
  const list = readRevocationList(crlFile, authorityPem, enforcesCrlExpiry(files));
  if (currentList !== null) checkCrlNotOlder(crlFile, list, currentList);
  return new RevokedIdentities(names, list);
}

/** One node id or certificate serial number per line; `#` starts a comment. */
function readRevokedFileEntries(path: string): readonly string[] {
  const lines = readLinesWithoutComments(path);
  const invalidAt = lines.findIndex(
    (line) => line !== '' && !isNodeId(line) && !SERIAL_PATTERN.test(line),
  );
  if (invalidAt >= 0) throw invalidLineError(path, invalidAt + 1, lines[invalidAt] ?? '');
  const names = lines.filter((name) => name !== '');
  if (names.length <= REVOKED_CERTIFICATES_MAX) return names;
  throw new DwcpError('ERR_DWCP_LIMIT', `${path} has more than ${REVOKED_CERTIFICATES_MAX} lines`, {
    hint: 'Remove the entries of expired certificates from this list of revoked hosts.',
    isRetryable: false,
  });
}

/** Such a line would revoke nobody, although its author means it to. */
function invalidLineError(path: string, number: number, line: string): DwcpError {
  const why = /[\0\ufffd]/.test(line)
    ? 'is not UTF-8 text'
    : `is neither a host's name nor a serial number: ${JSON.stringify(line.slice(0, 80))}`;
  return new DwcpError('ERR_DWCP_IDENTITY', `line ${number} of ${path} ${why}`, {
    hint: 'Save this list of revoked hosts as UTF-8, with one name or hexadecimal serial number on each line. "#" starts a comment.',
  });
}

function readLinesWithoutComments(path: string): string[] {
  try {
    const text = readFileSync(path, 'utf8');
    return text.split(/\r\n?|\n/).map((line) => line.replace(/#.*/s, '').trim());
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_IDENTITY', `cannot read ${path}: ${errno}`, {
      hint: "Create this file and let dwcp's user read it, or correct identity.revokedFile in the configuration (--revoked for a relay). It lists revoked node ids and serial numbers, one per line; it may be empty.",
      errno,
      cause,
    });
  }
}
