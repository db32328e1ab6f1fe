/** The revoked peers: those in this host's `revokedFile` and those in the CA's CRL. */
import type { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { DwcpError } from '../util/errors.ts';
import type { IdentityFiles } from './files.ts';
import { nodeIdOf } from './node-id.ts';
import {
  checkNotOlder,
  REVOKED_MAX,
  type RevocationList,
  readRevocationList,
  serialOf,
} from './revocation-list.ts';

export class Revoked {
  readonly list: RevocationList | null;
  /** The node ids and serial numbers from `revokedFile`. */
  readonly #names: ReadonlySet<string>;
  readonly #serials: ReadonlySet<string>;

  constructor(names: readonly string[], list: RevocationList | null) {
    this.list = list;
    this.#names = new Set(names);
    this.#serials = new Set(names.map(serialOf));
  }

  has(certificate: X509Certificate): boolean {
    const serial = serialOf(certificate.serialNumber);
    if (this.list?.serials.has(serial) === true || this.#serials.has(serial)) return true;
    return this.#names.size > 0 && this.#names.has(nodeIdOf(certificate));
  }
}

export const NONE_REVOKED: Revoked = new Revoked([], null);

export function readRevoked(
  files: IdentityFiles,
  authorityPem: string,
  inUse: Revoked | null,
): Revoked {
  const { revokedFile, crlFile } = files;
  const names = revokedFile === undefined ? [] : readNames(revokedFile);
  if (crlFile === undefined && files.renew === true) {
    throw new DwcpError('ERR_DWCP_CONFIG', 'identity.renew needs identity.crlFile', {
      hint: "Copy the CA's crl.pem to this host, and name it in identity.crlFile.",
    });
  }
  if (crlFile === undefined) return new Revoked(names, null);
  const list = readRevocationList(crlFile, authorityPem, files.renew !== true);
  if (inUse !== null && inUse.list !== null) checkNotOlder(crlFile, list, inUse.list);
  return new Revoked(names, list);
}

/** One node id or certificate serial number per line; `#` starts a comment. */
function readNames(path: string): readonly string[] {
  const names = linesOf(path).filter((name) => name !== '');
  if (names.length <= REVOKED_MAX) return names;
  throw new DwcpError('ERR_DWCP_LIMIT', `${path} has more than ${REVOKED_MAX} lines`, {
    hint: 'Remove the entries of expired certificates from this list of revoked hosts.',
    isRetryable: false,
  });
}

function linesOf(path: string): string[] {
  try {
    const text = readFileSync(path, 'utf8');
    return text.split('\n').map((line) => line.replace(/#.*/, '').trim());
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_IDENTITY', `cannot read ${path}: ${errno}`, {
      hint: "Create this file and let the agent's user read it, or correct identity.revokedFile in the configuration. It lists revoked node ids and serial numbers, one per line; it may be empty.",
      errno,
      cause,
    });
  }
}
