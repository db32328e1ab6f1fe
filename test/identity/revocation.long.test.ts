/** How the CA creates its CRL, and which CRLs a node rejects. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { Extension } from '@peculiar/x509';
import {
  type Authority,
  createAuthority,
  importSigningKey,
  issueNodeIdentity,
  SIGNING_ALGORITHM,
} from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { type IdentityFiles, saveAuthority, saveNodeIdentity } from '../../src/identity/files.ts';
import {
  CRL_NUMBER_OID,
  normalizeSerial,
  readRevocationList,
} from '../../src/identity/revocation-list.ts';
import {
  crlFileOf,
  recordIssuedCertificate,
  serialsIssuedTo,
  signNextCrl,
} from '../../src/identity/revocation-signing.ts';
import { loadX509 } from '../../src/identity/x509.ts';

const x509 = loadX509();
const DAY_MS = 86_400_000;
let directory = '';
let authority: Authority;
let made = 0;

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-revocation-'));
  authority = await createAuthority();
});

after(() => rmSync(directory, { recursive: true, force: true }));

function authorityDirectory(): string {
  made += 1;
  const own = join(directory, `ca-${made}`);
  saveAuthority(own, authority);
  return own;
}

function openssl(...args: string[]): string {
  return execFileSync('openssl', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });
}

test('openssl verifies and reads a generated CRL, including serial numbers with the high bit set', async () => {
  const own = authorityDirectory();
  const serials = ['80FF', '7F01', 'C0DE'.repeat(4)];
  const list = await signNextCrl(own, serials);
  assert.deepEqual([list.number, list.revoked, list.added], [1, 3, serials]);
  const text = openssl(
    'crl',
    '-in',
    list.crlFile,
    '-noout',
    '-text',
    '-CAfile',
    join(own, 'ca.pem'),
  );
  for (const serial of serials) assert.match(text, new RegExp(`Serial Number: ${serial}\n`));
  assert.match(text, /CRL Number: ?\n? *1\n/);
  const read = readRevocationList(list.crlFile, authority.certificatePem);
  assert.deepEqual([...read.serials], serials);
  assert.equal(read.number, 1n);
});

test('each new CRL increments the CRL number and keeps the entries of the previous one', async () => {
  const own = authorityDirectory();
  await signNextCrl(own, ['AA']);
  for (let count = 2; count <= 129; count += 1) await signNextCrl(own, ['AA', 'BB']);
  const list = await signNextCrl(own, ['cc', 'C:C', 'BB']);
  assert.deepEqual([list.number, list.revoked, list.added], [130, 3, ['CC']]);
  const read = readRevocationList(list.crlFile, authority.certificatePem);
  assert.deepEqual([read.number, [...read.serials]], [130n, ['AA', 'BB', 'CC']]);
});

test("the CA's record of issued certificates lists all serial numbers of a host, and none of another host", async () => {
  const own = authorityDirectory();
  const serials: string[] = [];
  for (const node of ['a', 'b', 'a']) {
    const { certificatePem } = await issueNodeIdentity(authority, node);
    recordIssuedCertificate(own, certificatePem);
    if (node === 'a')
      serials.push(normalizeSerial(new X509Certificate(certificatePem).serialNumber));
  }
  assert.deepEqual(serialsIssuedTo(own, 'a'), serials);
  assert.deepEqual(serialsIssuedTo(own, 'c'), []);
});

interface RevocationListFields {
  readonly thisUpdate?: Date;
  readonly nextUpdate?: Date | null;
  readonly extensions?: Extension[];
  readonly signer?: Authority;
  readonly issuer?: string;
}

/** Builds a CRL, which `fields` can make invalid in one respect. */
async function listWith(fields: RevocationListFields): Promise<string> {
  const { signer = authority, nextUpdate = new Date(Date.now() + DAY_MS) } = fields;
  const crl = await x509.X509CrlGenerator.create({
    issuer: fields.issuer ?? new x509.X509Certificate(signer.certificatePem).subject,
    thisUpdate: fields.thisUpdate ?? new Date(Date.now() - DAY_MS),
    ...(nextUpdate === null ? {} : { nextUpdate }),
    signingAlgorithm: SIGNING_ALGORITHM,
    signingKey: await importSigningKey(signer.privateKeyPem),
    entries: [{ serialNumber: 'AA' }],
    extensions: fields.extensions ?? [],
  });
  return x509.PemConverter.encode(crl.rawData, 'X509 CRL');
}

function flipped(pem: string, at: number): string {
  const der = Buffer.from(x509.PemConverter.decodeFirst(pem));
  const index = at < 0 ? der.length + at : at;
  der.writeUInt8(der.readUInt8(index) ^ 1, index);
  return x509.PemConverter.encode(der, 'X509 CRL');
}

async function node(): Promise<IdentityFiles & { readonly crlFile: string }> {
  made += 1;
  const own = join(directory, `node-${made}`);
  mkdirSync(own);
  const files = saveNodeIdentity(own, await issueNodeIdentity(authority, 'a'));
  const crlFile = join(own, 'crl.pem');
  writeFileSync(crlFile, await listWith({}));
  return { ...files, crlFile };
}

test('an invalid CRL is refused with the reason, and the previous CRL stays in use', async () => {
  const files = await node();
  const credentials = Credentials.load(files);
  const good = readFileSync(files.crlFile, 'utf8');
  const inUse = credentials.revocationList;
  let changes = 0;
  credentials.onChange(() => {
    changes += 1;
  });
  const other = await createAuthority();
  const tooMuch = new x509.Extension('2.5.29.28', true, Buffer.of(0x30, 0));
  const noNumber = new x509.Extension(CRL_NUMBER_OID, false, Buffer.of(2, 9, 1));
  const cases: readonly (readonly [string, RegExp])[] = [
    ['', /not a CRL in PEM format/],
    ['x'.repeat(10_000), /not a CRL in PEM format/],
    [authority.certificatePem, /one block "X509 CRL" is expected/],
    [good + good, /one block "X509 CRL" is expected/],
    [good.slice(0, good.length / 2), /not a CRL in PEM format/],
    [flipped(good, 3), /not a CRL in PEM format/],
    [flipped(good, -1), /not signed by this host's CA/],
    [await listWith({ signer: other }), /not signed by this host's CA/],
    [await listWith({ issuer: 'CN=somebody' }), /not signed by this host's CA/],
    [await listWith({ nextUpdate: new Date(Date.now() - 2000) }), /expired on/],
    [await listWith({ nextUpdate: null }), /has no expiry date/],
    [await listWith({ thisUpdate: new Date(Date.now() + DAY_MS) }), /is not valid before/],
    [await listWith({ extensions: [tooMuch] }), /extension 2\.5\.29\.28 is not understood/],
    [await listWith({ extensions: [noNumber] }), /its CRL number is malformed/],
  ];
  for (const [text, message] of cases) {
    writeFileSync(files.crlFile, text);
    for (const read of [() => credentials.reload(), () => credentials.reloadRevoked()]) {
      assert.throws(read, { code: 'ERR_DWCP_IDENTITY', message }, text.slice(0, 40));
    }
    assert.throws(() => Credentials.load(files), { code: 'ERR_DWCP_IDENTITY', message });
  }
  rmSync(files.crlFile);
  assert.throws(() => credentials.reloadRevoked(), { errno: 'ENOENT', message: /cannot read/ });
  assert.equal(credentials.revocationList, inUse);
  assert.equal(changes, 0);
  writeFileSync(files.crlFile, good);
  credentials.reload();
  assert.equal(changes, 1);
});

test('a CRL with a lower number than the one in use is refused', async () => {
  const own = authorityDirectory();
  const files = { ...(await node()), crlFile: crlFileOf(own) };
  await signNextCrl(own, []);
  const first = readFileSync(files.crlFile);
  await signNextCrl(own, ['AA']);
  const credentials = Credentials.load(files);
  writeFileSync(files.crlFile, first);
  const message = /CRL number 1, older than number 2, which is in use/;
  assert.throws(() => credentials.reload(), { code: 'ERR_DWCP_IDENTITY', message });
  assert.equal(credentials.revocationList?.number, 2n);
});

test('a CA without the CRL signing key usage cannot sign a CRL, and hosts refuse a CRL that it signed', async () => {
  const keys = await crypto.subtle.generateKey(SIGNING_ALGORITHM, true, ['sign', 'verify']);
  const old = await x509.X509CertificateGenerator.createSelfSigned({
    name: 'CN=dwcp authority',
    keys,
    signingAlgorithm: SIGNING_ALGORITHM,
    extensions: [new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign, true)],
  });
  const key = await crypto.subtle.exportKey('pkcs8', keys.privateKey);
  const signer: Authority = {
    certificatePem: old.toString('pem'),
    privateKeyPem: x509.PemConverter.encode(key, 'PRIVATE KEY'),
  };
  const own = join(directory, 'old');
  saveAuthority(own, signer);
  const told = { code: 'ERR_DWCP_IDENTITY', message: /does not allow signing CRLs/ };
  await assert.rejects(signNextCrl(own, []), told);
  writeFileSync(crlFileOf(own), await listWith({ signer }));
  assert.throws(() => readRevocationList(crlFileOf(own), signer.certificatePem), told);
});

test('a long CRL can be read, and drops the certificates that expired over a month ago', async () => {
  const own = authorityDirectory();
  const serials = Array.from({ length: 2600 }, (_, at) =>
    normalizeSerial((0x1000 + at).toString(16)),
  );
  const listed = () => readRevocationList(crlFileOf(own), authority.certificatePem).serials;
  await signNextCrl(own, serials);
  const [unknown, valid, recent, ...old] = serials;
  const line = (serial = '', days = 0) =>
    `${serial} a ${new Date(Date.now() + days * DAY_MS).toISOString()}\n`;
  const lines = [line(valid, 1), line(recent, -2), ...old.map((serial) => line(serial, -40))];
  writeFileSync(join(own, 'issued'), lines.join(''));
  await signNextCrl(own, []);
  assert.deepEqual([...listed()], [unknown, valid, recent]);
});
