/**
 * An X.509 CRL (RFC 5280, section 5): signed by the CA, numbered, and with an expiry date. It is
 * validated before TLS gets it, because an unusable CRL would make TLS refuse every peer.
 */
import { verify, X509Certificate } from 'node:crypto';
import { readFileSync, statSync } from 'node:fs';
import type * as x509 from '@peculiar/x509';
import { DwcpError } from '../util/errors.ts';
import { loadX509 } from './x509.ts';

export interface RevocationList {
  readonly pem: string;
  /** Increases with every CRL that the CA signs. */
  readonly number: bigint;
  readonly nextUpdateMs: number;
  /** The revoked serial numbers, normalised by `normalizeSerial`. */
  readonly serials: ReadonlySet<string>;
}

/** The maximum number of revoked certificates, which is more than any cluster issues. */
export const REVOKED_CERTIFICATES_MAX = 100_000;
/** The parser's own limit of ASN.1 nodes is reached at 2,500 entries. One with a reason has eight. */
const ASN1_NODES_MAX = 10 * REVOKED_CERTIFICATES_MAX;
const FILE_BYTES_MAX = 16 * 2 ** 20;
/** The label of a CRL's PEM block. OpenSSL accepts no other. */
export const CRL_PEM_LABEL = 'X509 CRL';
export const CRL_NUMBER_OID = '2.5.29.20';

export function readRevocationList(
  path: string,
  authorityPem: string,
  checksDates: boolean = true,
): RevocationList {
  const signed = readSignedCrl(path, authorityPem);
  if (checksDates) checkDates(path, signed.crl);
  return toRevocationList(signed);
}

/** Checks the signature but not the dates. `source` names the text in errors. */
export function parseRevocationList(
  source: string,
  text: string,
  authorityPem: string,
): RevocationList {
  const signed = parseCrlPem(source, text);
  checkSigner(source, signed.crl, authorityPem);
  return toRevocationList(signed);
}

function toRevocationList({ crl, number }: SignedCrl): RevocationList {
  return {
    pem: loadX509().PemConverter.encode(crl.rawData, CRL_PEM_LABEL),
    number,
    nextUpdateMs: crl.nextUpdate?.getTime() ?? 0,
    serials: new Set(crl.entries.map(({ serialNumber }) => normalizeSerial(serialNumber))),
  };
}

/** Normalises a serial number: upper case, without colons and leading zeros. */
export function normalizeSerial(text: string): string {
  return text.replaceAll(':', '').toUpperCase().replace(/^0+/, '');
}

/** Refuses an older CRL, which would readmit the certificates that were revoked since. */
export function checkCrlNotOlder(
  path: string,
  list: RevocationList,
  currentList: RevocationList,
): void {
  if (list.number >= currentList.number) return;
  throw invalidCrlError(
    path,
    `is CRL number ${list.number}, older than number ${currentList.number}, which is in use`,
  );
}

/** Checks the signature but not the dates, so that the CA can renew an expired CRL. */
export function readSignedCrl(path: string, authorityPem: string): SignedCrl {
  const list = parseCrlPem(path, readCrlText(path));
  checkSigner(path, list.crl, authorityPem);
  return list;
}

export interface SignedCrl {
  readonly crl: x509.X509Crl;
  readonly number: bigint;
}

function parseCrlPem(path: string, text: string): SignedCrl {
  try {
    const crl = new (loadX509().X509Crl)(decodeSingleCrlBlock(text), {
      berOptions: { maxNodes: ASN1_NODES_MAX },
    });
    // Reading `entries` parses the whole list now, so that no error surfaces later.
    if (crl.entries.length > REVOKED_CERTIFICATES_MAX)
      throw new Error(`more than ${REVOKED_CERTIFICATES_MAX} entries`);
    return { crl, number: crlNumberOf(crl) };
  } catch (cause) {
    const why = cause instanceof Error ? cause.message : String(cause);
    throw invalidCrlError(path, `is not a CRL in PEM format: ${why}`, cause);
  }
}

function readCrlText(path: string): string {
  try {
    if (statSync(path).size > FILE_BYTES_MAX) throw invalidCrlError(path, 'is too long');
    return readFileSync(path, 'utf8');
  } catch (cause) {
    if (cause instanceof DwcpError) throw cause;
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_IDENTITY', `cannot read ${path}: ${errno}`, {
      hint: 'Put a readable certificate revocation list at this path. It is the crl.pem that "dwcp keys init" and "dwcp keys revoke" write.',
      errno,
      cause,
    });
  }
}

function decodeSingleCrlBlock(text: string): ArrayBuffer {
  const [block, ...others] = loadX509().PemConverter.decodeWithHeaders(text);
  if (block?.type !== CRL_PEM_LABEL || others.length > 0) {
    throw new Error(`one block "${CRL_PEM_LABEL}" is expected`);
  }
  return block.rawData;
}

/**
 * Returns the CRL's sequence number. Throws on any critical extension, because such an extension
 * may mean that the list is incomplete.
 */
function crlNumberOf(crl: x509.X509Crl): bigint {
  let number = 0n;
  for (const { type, critical, value } of crl.extensions) {
    if (critical) throw new Error(`its extension ${type} is not understood`);
    if (type === CRL_NUMBER_OID) number = parseDerInteger(new Uint8Array(value));
  }
  return number;
}

function parseDerInteger(der: Uint8Array): bigint {
  const bytes = der.subarray(2);
  if (der[0] !== 0x02 || der[1] !== bytes.length || bytes.length === 0 || bytes.length > 21) {
    throw new Error('its CRL number is malformed');
  }
  return BigInt(`0x${Buffer.from(bytes).toString('hex')}`);
}

function checkSigner(path: string, crl: x509.X509Crl, authorityPem: string): void {
  const { KeyUsageFlags, KeyUsagesExtension, X509Certificate: Certificate } = loadX509();
  const authority = new Certificate(authorityPem);
  const keyUsages = authority.getExtension(KeyUsagesExtension)?.usages;
  if (keyUsages !== undefined && (keyUsages & KeyUsageFlags.cRLSign) === 0) {
    throw invalidCrlError(path, 'cannot be used: the CA certificate does not allow signing CRLs');
  }
  const hash = crl.signatureAlgorithm.hash?.name.replace('-', '').toLowerCase() ?? null;
  const { publicKey } = new X509Certificate(authorityPem);
  const signed = tbsCertListOf(new Uint8Array(crl.rawData));
  const isSignedByOurCa =
    crl.issuer === authority.subject &&
    verify(hash, signed, publicKey, new Uint8Array(crl.signature));
  if (!isSignedByOurCa) throw invalidCrlError(path, "was not signed by this host's CA");
}

/**
 * Extracts the signed part of a DER-encoded CRL (`tbsCertList`): the first element of the outer
 * sequence, with its header. The lengths were already validated when the CRL was parsed.
 */
function tbsCertListOf(der: Uint8Array): Uint8Array {
  const outerSequenceBody = der.subarray(derHeaderBytes(der));
  const header = derHeaderBytes(outerSequenceBody);
  let bytes = outerSequenceBody[1] ?? 0;
  if (bytes >= 0x80) {
    bytes = outerSequenceBody.subarray(2, header).reduce((length, byte) => length * 256 + byte, 0);
  }
  return outerSequenceBody.subarray(0, header + bytes);
}

function derHeaderBytes(der: Uint8Array): number {
  const first = der[1] ?? 0;
  return first < 0x80 ? 2 : 2 + (first & 0x7f);
}

function checkDates(path: string, { thisUpdate, nextUpdate }: x509.X509Crl): void {
  const nowMs = Date.now();
  if (thisUpdate.getTime() > nowMs) {
    throw invalidCrlError(path, `is not valid before ${thisUpdate.toISOString()}`);
  }
  if (nextUpdate === undefined) throw invalidCrlError(path, 'has no expiry date (nextUpdate)');
  if (nextUpdate.getTime() > nowMs) return;
  throw invalidCrlError(path, `expired on ${nextUpdate.toISOString()}`);
}

function invalidCrlError(path: string, why: string, cause?: unknown): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', `${path} ${why}`, {
    hint: 'Sign a new certificate revocation list (CRL) with "dwcp keys crl", and copy the resulting crl.pem to this path.',
    ...(cause === undefined ? {} : { cause }),
  });
}
