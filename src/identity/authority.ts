/**
 * The cluster's certificate authority (CA). Whoever holds its key decides which hosts may connect.
 */
import { webcrypto } from 'node:crypto';
import { isIP } from 'node:net';
import { DwcpError } from '../util/errors.ts';
import { checkNodeId, nodeUri } from './node-id.ts';
import { loadX509 } from './x509.ts';

export const SIGNING_ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' } as const;
const DAY_MS = 86_400_000;
const AUTHORITY_VALIDITY_DAYS = 3650;
export const NODE_VALIDITY_DAYS = 825;

export interface Authority {
  readonly certificatePem: string;
  readonly privateKeyPem: string;
}

export interface NodeIdentity {
  readonly nodeId: string;
  readonly certificatePem: string;
  readonly privateKeyPem: string;
  /** The certificate of the only CA that this node trusts. */
  readonly authorityPem: string;
}

export async function createAuthority(): Promise<Authority> {
  const x509 = loadX509();
  const keys = await generateKeys();
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    ...validityPeriod(AUTHORITY_VALIDITY_DAYS),
    name: 'CN=dwcp authority',
    keys,
    signingAlgorithm: SIGNING_ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(
        x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign,
        true,
      ),
      await x509.SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return {
    certificatePem: `${certificate.toString('pem')}\n`,
    privateKeyPem: await keyToPem(keys),
  };
}

/** Issues a certificate that identifies `nodeId`, as both TLS client and TLS server. */
export async function issueNodeIdentity(
  authority: Authority,
  nodeId: string,
): Promise<NodeIdentity> {
  const keys = await generateKeys();
  const publicKey = await webcrypto.subtle.exportKey('spki', keys.publicKey);
  return {
    nodeId,
    certificatePem: await signNodeCertificate(authority, nodeId, new Uint8Array(publicKey)),
    privateKeyPem: await keyToPem(keys),
    authorityPem: authority.certificatePem,
  };
}

/** Returns the PEM certificate for a P-256 public key in SPKI form, whose private key stays with its owner. */
export async function signNodeCertificate(
  authority: Authority,
  nodeId: string,
  spki: Uint8Array,
): Promise<string> {
  checkNodeId(nodeId);
  const x509 = loadX509();
  const issuer = new x509.X509Certificate(authority.certificatePem);
  const signingKey = await importSigningKey(authority.privateKeyPem);
  const certificate = await x509.X509CertificateGenerator.create({
    // Valid since the CA is, so that a renewal under a clock that ran ahead locks no host out.
    notBefore: issuer.notBefore,
    notAfter: validityPeriod(NODE_VALIDITY_DAYS).notAfter,
    subject: [{ CN: [nodeId] }],
    issuer: issuer.subject,
    publicKey: await webcrypto.subtle.importKey('spki', spki, SIGNING_ALGORITHM, true, ['verify']),
    signingKey,
    signingAlgorithm: SIGNING_ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension([
        x509.ExtendedKeyUsage.serverAuth,
        x509.ExtendedKeyUsage.clientAuth,
      ]),
      new x509.SubjectAlternativeNameExtension([
        { type: 'url', value: nodeUri(nodeId) },
        // dwcp reads only the URI. Other TLS clients check this name, and no other host has it.
        { type: isIP(nodeId) ? 'ip' : 'dns', value: nodeId },
      ]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer),
    ],
  });
  return `${certificate.toString('pem')}\n`;
}

function generateKeys(): Promise<webcrypto.CryptoKeyPair> {
  return webcrypto.subtle.generateKey(SIGNING_ALGORITHM, true, ['sign', 'verify']);
}

/** Validity starts yesterday, so that a host whose clock runs behind accepts the certificate. */
export function validityPeriod(days: number): { notBefore: Date; notAfter: Date } {
  const nowMs = Date.now();
  return { notBefore: new Date(nowMs - DAY_MS), notAfter: new Date(nowMs + days * DAY_MS) };
}

async function keyToPem(keys: webcrypto.CryptoKeyPair): Promise<string> {
  const bytes = await webcrypto.subtle.exportKey('pkcs8', keys.privateKey);
  return `${loadX509().PemConverter.encode(bytes, 'PRIVATE KEY')}\n`;
}

export async function importSigningKey(pem: string): Promise<webcrypto.CryptoKey> {
  try {
    const bytes = loadX509().PemConverter.decodeFirst(pem);
    return await webcrypto.subtle.importKey('pkcs8', bytes, SIGNING_ALGORITHM, false, ['sign']);
  } catch (cause) {
    throw new DwcpError(
      'ERR_DWCP_IDENTITY',
      "the CA's private key cannot be read as a signing key: the file is damaged, encrypted, or in an unsupported format",
      {
        hint: 'It must be an unencrypted EC P-256 key in PKCS#8 PEM, as "dwcp keys init" writes it.',
        cause,
      },
    );
  }
}
