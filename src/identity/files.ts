/** Keys and certificates as PEM files. A private key is readable by its owner alone. */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto';
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { DwcpError } from '../util/errors.ts';
import { replaceFile, syncPath } from '../util/replace-file.ts';
import { shell } from '../util/shell.ts';
import type { Authority, NodeIdentity } from './authority.ts';
import { nodeIdOf } from './node-id.ts';

export interface IdentityFiles {
  readonly certFile: string;
  readonly keyFile: string;
  readonly caFile: string;
  /** Node ids and certificate serial numbers that are refused, one per line. */
  readonly revokedFile?: string | undefined;
  /** The CA's X.509 CRL in PEM. If absent, no CRL is checked. */
  readonly crlFile?: string | undefined;
  /** `crlFile` need not exist yet. Once it has been read, removing it readmits nobody. */
  readonly isCrlOptional?: boolean;
  /** `crlFile` stays in force after its expiry, and locks nobody out. `renew` implies this. */
  readonly allowsExpiredCrl?: boolean;
  /**
   * Fetches fresh certificates and CRLs from the host that has the CA's key, in `ca/` beside its
   * `caFile`. Needs `crlFile`, which then stays in force after its expiry.
   */
  readonly renew?: boolean | undefined;
}

/**
 * Writes the CA's key and certificate. Refuses to overwrite an existing CA, which would invalidate
 * every certificate that it issued.
 */
export function saveAuthority(directory: string, authority: Authority): void {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  writePemFile(join(directory, 'ca.key.pem'), authority.privateKeyPem, 'wx');
  writePemFile(join(directory, 'ca.pem'), authority.certificatePem, 'wx');
}

export function loadAuthority(directory: string): Authority {
  return {
    certificatePem: readPemFile(join(directory, 'ca.pem')),
    privateKeyPem: readPrivateKeyFile(join(directory, 'ca.key.pem')),
  };
}

export function identityFiles(directory: string, nodeId: string): IdentityFiles {
  return {
    certFile: join(directory, `${nodeId}.pem`),
    keyFile: join(directory, `${nodeId}.key.pem`),
    caFile: join(directory, 'ca.pem'),
  };
}

/** Writes the node's key and certificate, and the CA's certificate, into `directory`. */
export function saveNodeIdentity(directory: string, identity: NodeIdentity): IdentityFiles {
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const files = identityFiles(directory, identity.nodeId);
  writePemFile(files.keyFile, identity.privateKeyPem, 'w');
  writePemFile(files.certFile, identity.certificatePem, 'w');
  writePemFile(files.caFile, identity.authorityPem, 'w');
  return files;
}

/**
 * Reads a node's key and certificates, and checks that they belong together and that its
 * certificate has not expired. Throws `ERR_DWCP_IDENTITY` otherwise.
 */
export function loadNode(files: IdentityFiles): NodeIdentity {
  const certificatePem = readPemFile(files.certFile);
  const privateKeyPem = readPrivateKeyFile(files.keyFile);
  const authorityPem = readPemFile(files.caFile);
  const certificate = parsePemOrThrow(files.certFile, () => new X509Certificate(certificatePem));
  const authority = parsePemOrThrow(files.caFile, () => new X509Certificate(authorityPem));
  const key: KeyObject = parsePemOrThrow(files.keyFile, () => createPrivateKey(privateKeyPem));
  if (!certificate.checkPrivateKey(key)) {
    throw identityError(`${files.keyFile} is not the key of ${files.certFile}`);
  }
  if (!certificate.verify(authority.publicKey)) {
    throw identityError(`${files.certFile} was not signed by ${files.caFile}`);
  }
  if (Date.parse(certificate.validTo) < Date.now()) {
    throw identityError(`${files.certFile} expired on ${certificate.validTo}`);
  }
  return { nodeId: nodeIdOf(certificate), certificatePem, privateKeyPem, authorityPem };
}

/** Replaces a file atomically and durably, because an agent may be reading it. */
export function saveFile(path: string, text: string, mode: number = 0o600): void {
  try {
    mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
    // An agent and a command may save the same file at once.
    replaceFile(path, text, { mode, isDurable: true, hasOtherWriters: true });
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_IDENTITY', `cannot write ${path}: ${errno}`, {
      hint: 'The directory must have free space and be writable by this user; /etc/dwcp needs root.',
      errno,
      cause,
    });
  }
}

function writePemFile(path: string, text: string, flag: 'w' | 'wx'): void {
  try {
    writeFileSync(path, text, { mode: 0o600, flag });
    syncPath(path);
  } catch (cause) {
    const exists = (cause as NodeJS.ErrnoException).code === 'EEXIST';
    throw new DwcpError(
      'ERR_DWCP_IDENTITY',
      exists
        ? `${path} already exists and was not overwritten`
        : `cannot write ${path}: ${(cause as NodeJS.ErrnoException).code ?? 'error'}`,
      {
        hint: 'Choose another directory, or move the old file away if there is one. The directory must exist, have free space and be writable by this user.',
        cause,
      },
    );
  }
}

function readPemFile(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_IDENTITY', `cannot read ${path}: ${errno}`, {
      hint:
        errno === 'EACCES'
          ? `Make the agent's user the owner of the file: ${shell`chown USER ${path}`}`
          : 'Create keys with "dwcp keys init" and "dwcp keys issue NODE".',
      errno,
      cause,
    });
  }
}

function readPrivateKeyFile(path: string): string {
  const text = readPemFile(path);
  if ((statSync(path).mode & 0o077) !== 0) {
    throw new DwcpError(
      'ERR_DWCP_IDENTITY',
      `refusing an unsafe key file: other users can read the private key ${path}`,
      {
        hint: `Run: ${shell`chmod 600 ${path}`}`,
      },
    );
  }
  return text;
}

function parsePemOrThrow<T>(path: string, parse: () => T): T {
  try {
    return parse();
  } catch (cause) {
    throw identityError(
      `${path} is not a PEM file of the right kind: it is damaged, or a certificate and a key were mixed up`,
      cause,
    );
  }
}

function identityError(message: string, cause?: unknown): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', message, {
    hint: 'Issue the host a new certificate with "dwcp keys issue HOST".',
    ...(cause === undefined ? {} : { cause }),
  });
}
