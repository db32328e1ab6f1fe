/**
 * The online CA's decisions: which key gets a certificate for which host. `hosts/NAME.json` in the
 * CA's directory has each host's latest token and certificate.
 */

import { randomBytes, X509Certificate } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { NODE_VALIDITY_DAYS, signNodeCertificate } from '../authority.ts';
import { withAuthorityLock } from '../authority-lock.ts';
import { type IdentityFiles, loadAuthority, saveFile } from '../files.ts';
import { checkNodeId, nodeIdOf } from '../node-id.ts';
import { normalizeSerial, readSignedCrl } from '../revocation-list.ts';
import {
  crlFileOf,
  recordIssuedCertificate,
  serialsIssuedTo,
  signNextCrl,
} from '../revocation-signing.ts';
import { SECRET_BYTES, sha256 } from './token.ts';

const DAY_MS = 86_400_000;
/** Certificates are renewed young, so that a cluster that loses its CA has two years to replace it. */
const CERTIFICATE_RENEWAL_AGE_DAYS = 90;

const certificateGrantSchema = z.object({
  token: z.object({ secretSha256: z.string(), untilMs: z.number() }).optional(),
  /** Absent until the token is redeemed. */
  certificatePem: z.string().optional(),
});

type CertificateGrant = z.infer<typeof certificateGrantSchema>;

/** Whether the cluster has this host now. Rejects if that cannot be known. */
export type IsClusterMember = (host: string) => Promise<boolean>;

export interface TokenRedemption {
  readonly host: string;
  readonly secret: string;
  /** The host's public key, as SPKI in base64. */
  readonly publicKey: string;
}

export function authorityDirectoryOf({ caFile }: Pick<IdentityFiles, 'caFile'>): string {
  return join(dirname(caFile), 'ca');
}

export function hasAuthorityKey(directory: string): boolean {
  return existsSync(join(directory, 'ca.key.pem'));
}

/** The hosts that have redeemed a token. */
export function certifiedHosts(directory: string): readonly string[] {
  const grantsDirectory = join(directory, 'hosts');
  return (existsSync(grantsDirectory) ? readdirSync(grantsDirectory) : [])
    .filter((file) => file.endsWith('.json'))
    .map((file) => file.slice(0, -'.json'.length))
    .filter((host) => serialsIssuedTo(directory, host).length > 0);
}

/** A certificate from 0.3.0 is due at once, because it lacks the name that other TLS clients check. */
export function isRenewalDue(certificate: X509Certificate): boolean {
  return (
    !/\b(?:DNS|IP Address):/.test(certificate.subjectAltName ?? '') ||
    Date.parse(certificate.validTo) - Date.now() <
      (NODE_VALIDITY_DAYS - CERTIFICATE_RENEWAL_AGE_DAYS) * DAY_MS
  );
}

/** Returns the secret of a new token for `host`, which replaces any earlier one. */
export function createJoinSecret(
  directory: string,
  host: string,
  untilMs: number,
): Promise<string> {
  return withAuthorityLock(directory, async () => {
    if (readGrant(directory, host) === null && unrevokedSerials(directory, host).length > 0) {
      const what = `the name "${host}" is taken by a certificate from "dwcp keys issue"`;
      throw identityError(what, `Choose another name, or first run: dwcp keys revoke ${host}`);
    }
    const secret = randomBytes(SECRET_BYTES).toString('hex');
    writeGrant(directory, host, { token: { secretSha256: sha256(secret), untilMs } });
    return secret;
  });
}

/** Returns the host's certificate. The key that redeemed the token first may do so again. */
export async function redeemJoinToken(
  directory: string,
  request: TokenRedemption,
  isMember: IsClusterMember,
): Promise<string> {
  const { host, publicKey } = request;
  // Checked before the lock too, so that a stranger's request costs no more than reading a file.
  verifyJoinToken(directory, request);
  const isNameTaken = await isMember(host);
  return withAuthorityLock(directory, async () => {
    const grant = verifyJoinToken(directory, request);
    if (grant.certificatePem !== undefined) return grant.certificatePem;
    if (isNameTaken) throw nameTakenError(host);
    const pem = await signNodeCertificate(
      loadAuthority(directory),
      host,
      Buffer.from(publicKey, 'base64'),
    );
    // An earlier host of this name must not be able to pose as the new one.
    const earlierSerials = unrevokedSerials(directory, host);
    if (earlierSerials.length > 0) await signNextCrl(directory, earlierSerials);
    return recordGrant(directory, grant, pem);
  });
}

/** Returns a fresh certificate for the name and key of `current`, which the caller has verified. */
export async function renewCertificate(
  directory: string,
  current: X509Certificate,
  isMember: IsClusterMember,
): Promise<string> {
  const host = nodeIdOf(current);
  if (!(await isMember(host))) {
    throw identityError(
      `"${host}" is not in the cluster, so its certificate is not renewed`,
      newTokenHint(host),
    );
  }
  return withAuthorityLock(directory, async () => {
    if (readRevokedSerials(directory).has(normalizeSerial(current.serialNumber)))
      throw revokedCertificateError(host);
    const grant = readGrant(directory, host) ?? {};
    const latestCertificate = new X509Certificate(grant.certificatePem ?? current.raw);
    if (!isRenewalDue(latestCertificate) && latestCertificate.publicKey.equals(current.publicKey)) {
      if (readRevokedSerials(directory).has(normalizeSerial(latestCertificate.serialNumber)))
        throw revokedCertificateError(host);
      return latestCertificate.toString();
    }
    return recordGrant(
      directory,
      grant,
      await signNodeCertificate(loadAuthority(directory), host, publicKeyDerOf(current)),
    );
  });
}

/** Records a certificate that a restored backup of the CA lacks, so that it can be revoked by name. */
export function recordCertificateIfMissing(directory: string, certificate: X509Certificate): void {
  const issuedSerials = serialsIssuedTo(directory, nodeIdOf(certificate));
  if (!issuedSerials.includes(normalizeSerial(certificate.serialNumber))) {
    recordIssuedCertificate(directory, certificate.toString());
  }
}

export function nameTakenError(host: string): DwcpError {
  return identityError(
    `the cluster already has a host "${host}"`,
    `Choose another name. If that host is permanently gone, or was reinstalled, run on the CA's host: dwcp token ${host} --replace --host-is-fenced`,
  );
}

function verifyJoinToken(
  directory: string,
  { host, secret, publicKey }: TokenRedemption,
): CertificateGrant {
  const grant = readGrant(directory, host);
  if (grant?.token?.secretSha256 !== sha256(secret)) {
    const what = `this token for "${host}" is unknown: it was altered, or a newer one replaced it`;
    throw identityError(what, newTokenHint(host));
  }
  if (grant.certificatePem === undefined) {
    if (Date.now() < grant.token.untilMs) return grant;
    const expiryText = new Date(grant.token.untilMs).toISOString();
    throw identityError(`this token for "${host}" expired on ${expiryText}`, newTokenHint(host));
  }
  const grantedCertificate = new X509Certificate(grant.certificatePem);
  if (publicKeyDerOf(grantedCertificate).toString('base64') !== publicKey) {
    throw identityError(
      `this token for "${host}" was already used with another key`,
      newTokenHint(host),
    );
  }
  if (readRevokedSerials(directory).has(normalizeSerial(grantedCertificate.serialNumber)))
    throw revokedCertificateError(host);
  return grant;
}

function recordGrant(directory: string, grant: CertificateGrant, certificatePem: string): string {
  recordIssuedCertificate(directory, certificatePem);
  writeGrant(directory, nodeIdOf(new X509Certificate(certificatePem)), {
    ...grant,
    certificatePem,
  });
  return certificatePem;
}

function publicKeyDerOf(certificate: X509Certificate): Buffer {
  return certificate.publicKey.export({ type: 'spki', format: 'der' });
}

function unrevokedSerials(directory: string, host: string): readonly string[] {
  const revokedSerials = readRevokedSerials(directory);
  return serialsIssuedTo(directory, host).filter((serial) => !revokedSerials.has(serial));
}

function readRevokedSerials(directory: string): ReadonlySet<string> {
  const { crl } = readSignedCrl(crlFileOf(directory), loadAuthority(directory).certificatePem);
  return new Set(crl.entries.map(({ serialNumber }) => normalizeSerial(serialNumber)));
}

function grantFileOf(directory: string, host: string): string {
  checkNodeId(host);
  return join(directory, 'hosts', `${host}.json`);
}

function readGrant(directory: string, host: string): CertificateGrant | null {
  const file = grantFileOf(directory, host);
  if (!existsSync(file)) return null;
  return certificateGrantSchema.safeParse(readJson(readFileSync(file, 'utf8'))).data ?? {};
}

function writeGrant(directory: string, host: string, grant: CertificateGrant): void {
  saveFile(grantFileOf(directory, host), `${JSON.stringify(grant)}\n`);
}

function newTokenHint(host: string): string {
  return `For a new token, run on the CA's host: dwcp token ${host}`;
}

function revokedCertificateError(host: string): DwcpError {
  return identityError(`the certificate of "${host}" was revoked`, newTokenHint(host));
}

function identityError(what: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', what, { hint });
}
