/**
 * This node's current identity and the revoked peers, reloaded when an operator replaces the files.
 * Open connections keep the certificate that they began with.
 */

import { X509Certificate } from 'node:crypto';
import { statSync } from 'node:fs';
import type { Expiry } from '../ports/expiry.ts';
import { DwcpError } from '../util/errors.ts';
import { shell } from '../util/shell.ts';
import type { NodeIdentity } from './authority.ts';
import { type IdentityFiles, loadNode } from './files.ts';
import type { RevocationList } from './revocation-list.ts';
import {
  enforcesCrlExpiry,
  NONE_REVOKED,
  type RevokedIdentities,
  readRevokedIdentities,
} from './revoked.ts';

export class Credentials {
  readonly #files: IdentityFiles | null;
  #identity: NodeIdentity;
  #revoked: RevokedIdentities;
  #revocationFilesVersion: string;
  /** Parsing is slow, and the host's report asks every few seconds. */
  #certificateExpiries: readonly Expiry[] | null = null;
  readonly #listeners: (() => void)[] = [];

  private constructor(
    files: IdentityFiles | null,
    filesVersion: string,
    loaded: LoadedCredentials,
  ) {
    this.#revocationFilesVersion = filesVersion;
    this.#files = files;
    this.#identity = loaded.identity;
    this.#revoked = loaded.revoked;
  }

  static load(files: IdentityFiles): Credentials {
    // Stat the files before reading them, so that a write during the read is later seen as a
    // change.
    return new Credentials(files, revocationFilesVersion(files), readCredentials(files, null));
  }

  /** Fixed credentials without files. `reload` does nothing. */
  static of(identity: NodeIdentity): Credentials {
    return new Credentials(null, revocationFilesVersion(null), { identity, revoked: NONE_REVOKED });
  }

  get identity(): NodeIdentity {
    return this.#identity;
  }

  /** Whether the cluster renews these credentials itself. */
  get isAutoRenewed(): boolean {
    return this.#files?.renew === true;
  }

  /** Whether every peer is refused once the CRL has expired. */
  get enforcesCrlExpiry(): boolean {
    return this.#files === null || enforcesCrlExpiry(this.#files);
  }

  /** The revocation list; null if no `crlFile` is configured. */
  get revocationList(): RevocationList | null {
    return this.#revoked.list;
  }

  get expiries(): readonly Expiry[] {
    const expiryMsOf = (pem: string): number => Date.parse(new X509Certificate(pem).validTo);
    this.#certificateExpiries ??= [
      { credential: 'certificate', untilMs: expiryMsOf(this.#identity.certificatePem) },
      { credential: 'ca', untilMs: expiryMsOf(this.#identity.authorityPem) },
    ];
    const untilMs = this.revocationList?.nextUpdateMs;
    const list = untilMs === undefined ? [] : [{ credential: 'crl', untilMs } as const];
    return [...this.#certificateExpiries, ...list];
  }

  /** Whether the certificate's node id or serial number is revoked. */
  isRevoked(certificate: X509Certificate): boolean {
    return this.#revoked.has(certificate);
  }

  /**
   * Returns true once for each change of the revocation files. The other files are reread only by
   * `reload`.
   */
  pollRevocationFilesChanged(): boolean {
    const before = this.#revocationFilesVersion;
    this.#revocationFilesVersion = revocationFilesVersion(this.#files);
    return this.#revocationFilesVersion !== before;
  }

  /**
   * Rereads the certificate, key and revocation files. Throws and changes nothing if they are
   * invalid or belong to another node.
   */
  reload(): void {
    if (this.#files === null) return;
    const loaded = readCredentials(this.#files, {
      identity: this.#identity,
      revoked: this.#revoked,
    });
    const before = this.#identity.nodeId;
    if (loaded.identity.nodeId !== before) {
      const mismatchText = `${this.#files.certFile} is now the certificate of "${loaded.identity.nodeId}"`;
      throw new DwcpError(
        'ERR_DWCP_IDENTITY',
        `cannot reload the TLS certificate: ${mismatchText}, not of "${before}"`,
        {
          hint: `Issue one with: ${shell`dwcp keys issue ${before}`}`,
        },
      );
    }
    this.#setCredentials(loaded);
  }

  /**
   * Reloads only the revocation files, because the certificate and key may be in the middle of
   * being replaced. Throws as `reload` does.
   */
  reloadRevoked(): void {
    if (this.#files === null) return;
    const identity = this.#identity;
    const revoked = readRevokedIdentities(this.#files, identity.authorityPem, this.#revoked);
    this.#setCredentials({ identity, revoked });
  }

  #setCredentials({ identity, revoked }: LoadedCredentials): void {
    this.#identity = identity;
    this.#revoked = revoked;
    this.#certificateExpiries = null;
    for (const listener of this.#listeners) listener();
  }

  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }
}

interface LoadedCredentials {
  readonly identity: NodeIdentity;
  readonly revoked: RevokedIdentities;
}

function readCredentials(
  files: IdentityFiles,
  currentCredentials: LoadedCredentials | null,
): LoadedCredentials {
  const identity = loadNode(files);
  const { authorityPem } = identity;
  // A new CA restarts the numbering of its CRLs, so they must not be compared with the old CA's.
  const isSameAuthority =
    currentCredentials !== null && currentCredentials.identity.authorityPem === authorityPem;
  return {
    identity,
    revoked: readRevokedIdentities(
      files,
      authorityPem,
      isSameAuthority ? currentCredentials.revoked : null,
    ),
  };
}

function revocationFilesVersion(files: IdentityFiles | null): string {
  return [files?.crlFile, files?.revokedFile].map((path) => path && fileVersionOf(path)).join();
}

function fileVersionOf(path: string): string {
  try {
    const { ino, size, ctimeMs } = statSync(path);
    return `${ino} ${size} ${ctimeMs}`;
  } catch {
    return 'unreadable'; // Reading the file will report the cause.
  }
}
