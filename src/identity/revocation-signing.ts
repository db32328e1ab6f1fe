/**
 * Issues CRLs. In the CA's directory, `issued` records every issued certificate, and `crl.pem` is
 * the latest CRL, which the next one extends.
 */
import { X509Certificate } from 'node:crypto';
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { X509Certificate as Certificate, Extension, X509CrlEntryParams } from '@peculiar/x509';
import { DwcpError } from '../util/errors.ts';
import { type Authority, importSigningKey, SIGNING_ALGORITHM } from './authority.ts';
import { CRL_VALIDITY_DAYS } from './crl-validity.ts';
import { loadAuthority, saveFile } from './files.ts';
import { nodeIdOf } from './node-id.ts';
import {
  CRL_NUMBER_OID,
  CRL_PEM_LABEL,
  normalizeSerial,
  readSignedCrl,
} from './revocation-list.ts';
import { loadX509 } from './x509.ts';

const DAY_MS = 86_400_000;
/** Allows for hosts whose clocks run behind. */
const EXPIRED_SERIAL_RETENTION_DAYS = 30;

export interface CrlSigningReceipt {
  readonly crlFile: string;
  readonly number: number;
  /** The serial numbers that this call added. */
  readonly added: readonly string[];
  /** The number of certificates on the list. */
  readonly revoked: number;
  /** The CRL's expiry. After it, a node without a newer CRL fails every new TLS handshake. */
  readonly goodUntil: string;
}

export function crlFileOf(directory: string): string {
  return join(directory, 'crl.pem');
}

/** Records the serial number, so that a node can later be revoked by name. */
export function recordIssuedCertificate(directory: string, certificatePem: string): void {
  const certificate = new X509Certificate(certificatePem);
  const expiryText = new Date(certificate.validTo).toISOString();
  const line = `${normalizeSerial(certificate.serialNumber)} ${nodeIdOf(certificate)} ${expiryText}\n`;
  appendFileSync(issuedSerialsFileOf(directory), line, { mode: 0o600 });
}

/** The serial numbers of a node's unexpired certificates. */
export function serialsIssuedTo(directory: string, nodeId: string): readonly string[] {
  return readIssuedRecords(directory)
    .filter(({ node, untilMs }) => node === nodeId && untilMs > Date.now())
    .map(({ serial }) => serial);
}

/** The serial numbers that need no entry any more, because every host takes them for expired. */
function longExpiredSerials(directory: string, lastCrlSignedAtMs: number): ReadonlySet<string> {
  // The last CRL must agree on the date, so that one run with a wrong clock readmits nobody.
  const cutoffMs = Math.min(Date.now(), lastCrlSignedAtMs) - EXPIRED_SERIAL_RETENTION_DAYS * DAY_MS;
  return new Set(
    readIssuedRecords(directory).flatMap(({ serial, untilMs }) =>
      untilMs < cutoffMs ? serial : [],
    ),
  );
}

function readIssuedRecords(
  directory: string,
): readonly { serial: string; node: string; untilMs: number }[] {
  if (!existsSync(issuedSerialsFileOf(directory))) return [];
  return readFileSync(issuedSerialsFileOf(directory), 'utf8')
    .split('\n')
    .map((line) => {
      const [serial = '', node = '', expiryText = ''] = line.split(' ');
      return { serial, node, untilMs: Date.parse(expiryText) };
    });
}

/**
 * Signs the next CRL, which adds the serial numbers `added` and is valid for `validityDays` from
 * now. Its number exceeds `previousNumber`.
 */
export async function signNextCrl(
  directory: string,
  added: readonly string[],
  validityDays: number = CRL_VALIDITY_DAYS,
  previousNumber: bigint = 0n,
): Promise<CrlSigningReceipt> {
  const authority = loadAuthority(directory);
  const crlFile = crlFileOf(directory);
  const previousCrl = existsSync(crlFile) ? readSignedCrl(crlFile, authority.certificatePem) : null;
  const expiredSerials = longExpiredSerials(directory, previousCrl?.crl.thisUpdate.getTime() ?? 0);
  const previousEntries = (previousCrl?.crl.entries ?? []).filter(
    ({ serialNumber }) => !expiredSerials.has(normalizeSerial(serialNumber)),
  );
  const revokedSerials = new Set(
    previousEntries.map(({ serialNumber }) => normalizeSerial(serialNumber)),
  );
  const newSerials = [...new Set(added.map(normalizeSerial))].filter(
    (serial) => !revokedSerials.has(serial) && !expiredSerials.has(serial),
  );
  const nowMs = Date.now();
  const nextUpdate = new Date(nowMs + validityDays * DAY_MS);
  const number =
    (previousCrl !== null && previousCrl.number > previousNumber
      ? previousCrl.number
      : previousNumber) + 1n;
  const entries = [
    ...previousEntries.map(({ serialNumber, revocationDate }) => ({
      serialNumber,
      revocationDate,
    })),
    ...newSerials.map((serial) => ({
      serialNumber: padHexToWholeBytes(serial),
      revocationDate: new Date(nowMs),
    })),
  ];
  // The CRL is valid from yesterday, for hosts whose clocks run behind.
  const thisUpdate = new Date(nowMs - DAY_MS);
  const pem = await signCrl(authority, { number, entries, thisUpdate, nextUpdate });
  saveFile(crlFile, pem, 0o644);
  const goodUntil = nextUpdate.toISOString();
  return { crlFile, number: Number(number), added: newSerials, revoked: entries.length, goodUntil };
}

interface RevocationListFields {
  readonly number: bigint;
  readonly entries: X509CrlEntryParams[];
  readonly thisUpdate: Date;
  readonly nextUpdate: Date;
}

async function signCrl(authority: Authority, fields: RevocationListFields): Promise<string> {
  const x509 = loadX509();
  const certificate = new x509.X509Certificate(authority.certificatePem);
  const keyUsages = certificate.getExtension(x509.KeyUsagesExtension)?.usages;
  if (keyUsages !== undefined && (keyUsages & x509.KeyUsageFlags.cRLSign) === 0) {
    throw new DwcpError('ERR_DWCP_IDENTITY', 'this CA certificate does not allow signing CRLs', {
      hint: 'Create a new CA with "dwcp keys init", or list the revoked hosts in identity.revokedFile on every host.',
    });
  }
  const { number, ...rest } = fields;
  const crl = await x509.X509CrlGenerator.create({
    ...rest,
    issuer: certificate.subject,
    signingAlgorithm: SIGNING_ALGORITHM,
    signingKey: await importSigningKey(authority.privateKeyPem),
    extensions: crlExtensions(number, certificate),
  });
  return x509.PemConverter.encode(crl.rawData, CRL_PEM_LABEL);
}

function crlExtensions(number: bigint, authority: Certificate): Extension[] {
  const bytes = Buffer.from(padHexToWholeBytes(number.toString(16)), 'hex');
  // A set top bit would make the DER integer negative.
  const body = (bytes[0] ?? 0) < 0x80 ? bytes : Buffer.concat([Buffer.of(0), bytes]);
  const der = Buffer.concat([Buffer.of(2, body.length), body]);
  const x509 = loadX509();
  const keyId = authority.getExtension(x509.SubjectKeyIdentifierExtension)?.keyId;
  const keyIdExtensions =
    keyId === undefined ? [] : [new x509.AuthorityKeyIdentifierExtension(keyId, false)];
  return [new x509.Extension(CRL_NUMBER_OID, false, der), ...keyIdExtensions];
}

function padHexToWholeBytes(hex: string): string {
  return hex.length % 2 === 0 ? hex : `0${hex}`;
}

function issuedSerialsFileOf(directory: string): string {
  return join(directory, 'issued');
}
