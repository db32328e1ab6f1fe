/** How the CRL applies to new handshakes and to established links. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import {
  copyFileSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import {
  type Authority,
  createAuthority,
  importSigningKey,
  issueNodeIdentity,
  SIGNING_ALGORITHM,
} from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { saveAuthority, saveNodeIdentity } from '../../src/identity/files.ts';
import { crlFileOf, signNextCrl } from '../../src/identity/revocation-signing.ts';
import { watchRevocationFiles } from '../../src/identity/revocation-watch.ts';
import { loadX509 } from '../../src/identity/x509.ts';
import type { ControlEvent, ControlTransport } from '../../src/ports/transport.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { dial, dialled, events, type Listening, listening } from './control-ends.ts';

const x509 = loadX509();
let directory = '';
let authority: Authority;
let made = 0;

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-revoked-'));
  authority = await createAuthority();
  saveAuthority(directory, authority);
  await signNextCrl(directory, []);
});

after(() => rmSync(directory, { recursive: true, force: true }));

interface Side {
  readonly crlFile: string;
  readonly serial: string;
  readonly credentials: Credentials;
  readonly transport: ControlTransport;
}

async function side(id: string): Promise<Side> {
  made += 1;
  const own = join(directory, `${made}`);
  const identity = await issueNodeIdentity(authority, id);
  const crlFile = join(own, 'crl.pem');
  const files = { ...saveNodeIdentity(own, identity), crlFile };
  copyFileSync(crlFileOf(directory), crlFile);
  const credentials = Credentials.load(files);
  const serial = new X509Certificate(identity.certificatePem).serialNumber;
  const transport = createTlsControlTransport({ identity: credentials });
  return { crlFile, serial, credentials, transport };
}

/**
 * Replaces the file atomically. Writing in place makes two changes, and the watcher might see both.
 */
function replace(path: string, text: string): void {
  writeFileSync(`${path}.new`, text);
  renameSync(`${path}.new`, path);
}

async function refusal(from: Side, port: number, peer: string): Promise<DwcpError> {
  const outcome = await dial(from, port, peer);
  assert.ok(!outcome.ok);
  return outcome.error;
}

async function endOf(list: readonly ControlEvent[]): Promise<DwcpError | null> {
  await until(() => list.length > 0);
  assert.equal(list[0]?.type, 'closed');
  return list[0].error;
}

/**
 * The dial may appear to succeed, until the other side has checked the certificate and closed the
 * channel.
 */
async function isShownOut(from: Side, at: Listening, peer: string): Promise<string> {
  const [accepted, refused] = [at.accepted.length, at.refused.length];
  const outcome = await dial(from, at.port, peer);
  if (outcome.ok) await endOf(events(outcome.value));
  await until(() => at.refused.length > refused);
  assert.equal(at.accepted.length, accepted, 'it was taken in');
  const { error } = at.refused.at(-1) ?? assert.fail();
  assert.equal(error.code, 'ERR_DWCP_IDENTITY');
  return error.message;
}

test('with an empty CRL, a connection is established and no peer is rejected', async () => {
  const [a, b] = [await side('a'), await side('b')];
  const at = await listening(b);
  (await dialled(a, at.port, 'b')).close();
  assert.equal(at.refused.length, 0);
  at.close();
});

test('a revoked certificate is rejected by both dialler and listener, and its replacement is accepted', async () => {
  const [a, b, c, next] = [await side('a'), await side('b'), await side('c'), await side('c')];
  await signNextCrl(directory, [b.serial, c.serial]);
  for (const { crlFile, credentials } of [a, b]) {
    copyFileSync(crlFileOf(directory), crlFile);
    credentials.reload();
  }
  const at = await listening(b);
  const refused = await refusal(a, at.port, 'b');
  assert.equal(refused.code, 'ERR_DWCP_IDENTITY');
  assert.match(refused.message, /the certificate of b was revoked/);
  assert.match(await isShownOut(c, at, 'b'), /the certificate of c was revoked/);
  (await dialled(next, at.port, 'b')).close();
  at.close();
});

test('an established link closes on its own, with the reason, when a CRL revokes the peer', async () => {
  const [a, b, c] = [await side('a'), await side('b'), await side('c')];
  const at = await listening(b);
  const told: (DwcpError | null)[] = [];
  const stop = watchRevocationFiles(b.credentials, (error) => told.push(error));
  try {
    await dialled(a, at.port, 'b');
    await dialled(c, at.port, 'b');
    await until(() => at.accepted.length === 2);
    const [ofA, ofC] = ['a', 'c'].map((id) => {
      return events(at.accepted.find(({ peer }) => peer === id) ?? assert.fail());
    });
    assert.ok(ofA !== undefined && ofC !== undefined);
    replace(b.crlFile, 'half a li');
    await until(() => told.length === 1);
    assert.equal(told[0]?.code, 'ERR_DWCP_IDENTITY');
    assert.equal(ofA.length, 0);
    await signNextCrl(directory, [a.serial]);
    replace(b.crlFile, readFileSync(crlFileOf(directory), 'utf8'));
    const why = await endOf(ofA);
    assert.equal(why?.code, 'ERR_DWCP_IDENTITY');
    assert.match(why?.message ?? '', /the certificate of a was revoked/);
    assert.deepEqual(told.slice(1), [null]);
    assert.equal(ofC.length, 0, 'another peer lost its link');
    assert.match(await isShownOut(a, at, 'b'), /the certificate of a was revoked/);
  } finally {
    stop();
    for (const each of at.accepted) each.close();
    at.close();
  }
});

test('an expired CRL rejects every new connection, and the error names the CRL as the cause', async (t) => {
  const [a, b] = [await side('a'), await side('b')];
  const certificate = new x509.X509Certificate(authority.certificatePem);
  const endMs = Date.now() - 60_000;
  const crl = await x509.X509CrlGenerator.create({
    issuer: certificate.subject,
    thisUpdate: new Date(endMs - 86_400_000),
    nextUpdate: new Date(endMs),
    signingAlgorithm: SIGNING_ALGORITHM,
    signingKey: await importSigningKey(authority.privateKeyPem),
    extensions: [new x509.Extension('2.5.29.20', false, Buffer.of(2, 1, 99))],
  });
  writeFileSync(b.crlFile, x509.PemConverter.encode(crl.rawData, 'X509 CRL'));
  const at = await listening(b);
  const channel = await dialled(a, at.port, 'b');
  await until(() => at.accepted.length === 1);
  const seen = events(at.accepted[0] ?? assert.fail());
  // The list is loaded at a time when it was valid. OpenSSL reads the real clock.
  const now = t.mock.method(Date, 'now', () => endMs - 60_000);
  b.credentials.reload();
  now.mock.restore();
  assert.match(await isShownOut(a, at, 'b'), /\(identity\.crlFile\) has expired/);
  const back = await listening(a);
  assert.match((await refusal(b, back.port, 'a')).message, /\(identity\.crlFile\) has expired/);
  assert.equal(seen.length, 0, 'what stands goes on');
  channel.close();
  for (const each of [at, back]) each.close();
});

test('a certificate from another CA is rejected with that reason', async () => {
  const b = await side('b');
  const at = await listening(b);
  const identity = await issueNodeIdentity(await createAuthority(), 'a');
  const trusting = { ...identity, authorityPem: authority.certificatePem };
  const stranger = { ...b, transport: createTlsControlTransport({ identity: trusting }) };
  assert.match(await isShownOut(stranger, at, 'b'), /from another CA/);
  at.close();
});
