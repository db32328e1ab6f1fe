/** Certificates are replaced and revoked while channels are open. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { connect } from 'node:tls';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { type IdentityFiles, loadNode, saveNodeIdentity } from '../../src/identity/files.ts';
import { readRevokedIdentities } from '../../src/identity/revoked.ts';
import type { ControlEvent, ControlTransport } from '../../src/ports/transport.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { dial, dialled, events, host, listening } from './control-ends.ts';

let directory = '';
let authority: Authority;

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-credentials-'));
  authority = await createAuthority();
});

after(() => rmSync(directory, { recursive: true, force: true }));

interface Side {
  readonly files: IdentityFiles & { readonly revokedFile: string };
  readonly credentials: Credentials;
  readonly transport: ControlTransport;
}

let made = 0;

async function side(id: string): Promise<Side> {
  made += 1;
  const own = join(directory, `${made}`);
  const saved = saveNodeIdentity(own, await issueNodeIdentity(authority, id));
  const files = { ...saved, revokedFile: join(own, 'revoked') };
  writeFileSync(files.revokedFile, '# nobody yet\n');
  const credentials = Credentials.load(files);
  return { files, credentials, transport: createTlsControlTransport({ identity: credentials }) };
}

function closedBecause(list: readonly ControlEvent[]): DwcpError | null {
  const last = list.at(-1);
  return last?.type === 'closed' ? last.error : null;
}

function serialOf({ certFile, keyFile, caFile }: IdentityFiles): string {
  return new X509Certificate(loadNode({ certFile, keyFile, caFile }).certificatePem).serialNumber;
}

/** Returns the serial number of the certificate that the server presents in a new handshake. */
function serialAt(port: number, { credentials }: Side): Promise<string> {
  const { certificatePem: cert, privateKeyPem: key, authorityPem: ca } = credentials.identity;
  return new Promise((resolve, reject) => {
    const socket = connect({ host, port, cert, key, ca, checkServerIdentity: () => undefined });
    socket.on('error', reject);
    socket.on('secureConnect', () => {
      resolve(socket.getPeerX509Certificate()?.serialNumber ?? '');
      socket.destroy();
    });
  });
}

test('new handshakes use a reloaded certificate, and an established channel stays open', async () => {
  const [a, b] = [await side('a'), await side('b')];
  const at = await listening(b);
  const channel = await dialled(a, at.port, 'b');
  await until(() => at.accepted.length === 1);
  const other = at.accepted[0] ?? assert.fail();
  const [seen, back] = [events(other), events(channel)];
  const old = serialOf(b.files);
  assert.equal(await serialAt(at.port, a), old);
  saveNodeIdentity(join(b.files.certFile, '..'), await issueNodeIdentity(authority, 'b'));
  saveNodeIdentity(join(a.files.certFile, '..'), await issueNodeIdentity(authority, 'a'));
  assert.equal(await serialAt(at.port, a), old, 'files alone change nothing');
  b.credentials.reload();
  a.credentials.reload();
  assert.notEqual(serialOf(b.files), old);
  assert.equal(await serialAt(at.port, a), serialOf(b.files));
  channel.send(Uint8Array.of(1));
  other.send(Uint8Array.of(2));
  await until(() => seen.length === 1 && back.length === 1);
  assert.deepEqual([seen[0]?.type, back[0]?.type], ['frame', 'frame']);
  const second = await dialled(a, at.port, 'b');
  for (const each of [channel, second]) each.close();
  at.close();
});

test('a peer that is revoked by name loses its channel immediately, and cannot reconnect', async () => {
  const [a, b, c] = [await side('a'), await side('b'), await side('c')];
  const at = await listening(b);
  const channel = await dialled(a, at.port, 'b');
  const kept = await dialled(c, at.port, 'b');
  await until(() => at.accepted.length === 2);
  const ofA = at.accepted.find(({ peer }) => peer === 'a') ?? assert.fail();
  const ofC = at.accepted.find(({ peer }) => peer === 'c') ?? assert.fail();
  const [seenOfA, seenOfC, seen] = [events(ofA), events(ofC), events(channel)];
  appendFileSync(b.files.revokedFile, 'a  # stolen\n');
  assert.equal(seenOfA.length, 0);
  b.credentials.reload();
  await until(() => seenOfA.length === 1 && seen.length === 1);
  assert.equal(closedBecause(seenOfA)?.code, 'ERR_DWCP_IDENTITY');
  assert.match(closedBecause(seenOfA)?.message ?? '', /certificate of a was revoked/);
  // The dial may appear to succeed, until the other side has checked the certificate and closed the
  // channel.
  const again = await dial(a, at.port, 'b');
  if (again.ok) {
    const ends = events(again.value);
    await until(() => ends.length === 1);
  }
  await until(() => at.refused.length > 0);
  assert.match(at.refused[0]?.error.message ?? '', /certificate of a was revoked/);
  assert.equal(at.accepted.length, 2, 'it was taken in again');
  assert.equal(seenOfC.length, 0, 'another peer lost its channel');
  kept.close();
  at.close();
});

test('a dialler rejects a revoked serial number in any notation, and accepts the replacement certificate', async () => {
  const [a, b] = [await side('a'), await side('b')];
  const at = await listening(b);
  const serial = serialOf(b.files).toLowerCase();
  writeFileSync(a.files.revokedFile, `${serial.replace(/(..)(?=.)/g, '$1:')}\n`);
  a.credentials.reload();
  const refused = await dial(a, at.port, 'b');
  assert.ok(!refused.ok);
  assert.equal(refused.error.code, 'ERR_DWCP_IDENTITY');
  assert.match(refused.error.message, /certificate of b was revoked/);
  saveNodeIdentity(join(b.files.certFile, '..'), await issueNodeIdentity(authority, 'b'));
  b.credentials.reload();
  (await dialled(a, at.port, 'b')).close();
  at.close();
});

test('reloading invalid credential files, or those of another node, changes nothing', async () => {
  const [a, b] = [await side('a'), await side('b')];
  const at = await listening(b);
  const old = serialOf(b.files);
  const stranger = await issueNodeIdentity(authority, 'x');
  writeFileSync(b.files.certFile, stranger.certificatePem);
  assert.throws(() => b.credentials.reload(), { code: 'ERR_DWCP_IDENTITY' });
  writeFileSync(b.files.keyFile, stranger.privateKeyPem);
  assert.throws(() => b.credentials.reload(), /is now the certificate of "x", not of "b"/);
  saveNodeIdentity(join(b.files.certFile, '..'), await issueNodeIdentity(authority, 'b'));
  rmSync(b.files.revokedFile);
  assert.throws(() => b.credentials.reload(), /cannot read .*revoked: ENOENT/);
  assert.equal(await serialAt(at.port, a), old);
  at.close();
});

test('each line of a revoked file revokes somebody, or the file is refused with the line and the cause', async () => {
  const { files, credentials } = await side('a');
  const stolen = new X509Certificate((await issueNodeIdentity(authority, 'stolen')).certificatePem);
  for (const text of ['\ufeffstolen\r\n', '# hosts\rlost\r\tstolen # in May\r']) {
    writeFileSync(files.revokedFile, text);
    assert.ok(readRevokedIdentities(files, '', null).has(stolen), JSON.stringify(text));
  }
  for (const [content, message] of [
    [Buffer.from('\ufeffstolen\r\n', 'utf16le'), /^line 1 of .* is not UTF-8 text$/],
    [Buffer.from('# hosts\nstolen', 'utf16le'), /^line 2 of .* is not UTF-8 text$/],
    ['lost\nlost, stolen\n', /^line 2 of .* nor a serial number: "lost, stolen"$/],
    [`serial=${stolen.serialNumber}`, /^line 1 of .* nor a serial number/],
  ] as const) {
    writeFileSync(files.revokedFile, content);
    assert.throws(() => credentials.reloadRevoked(), { code: 'ERR_DWCP_IDENTITY', message });
  }
});
