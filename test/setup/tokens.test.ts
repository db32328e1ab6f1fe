import assert from 'node:assert/strict';
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { test } from 'node:test';
import type { TLSSocket } from 'node:tls';
import { completionCandidates } from '../../src/cli/completion.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveAuthority } from '../../src/identity/files.ts';
import {
  createJoinSecret,
  isRenewalDue,
  redeemJoinToken,
  renewCertificate,
} from '../../src/identity/online/grants.ts';
import { AuthorityService, REFUSAL_REPLY_GAP_MIN_MS } from '../../src/identity/online/service.ts';
import { decodeToken, encodeToken } from '../../src/identity/online/token.ts';
import { signNextCrl } from '../../src/identity/revocation-signing.ts';
import { fc } from '../util/fast-check.ts';

const address = { host: 'fd00::1', port: 7000 };
const TOKEN = { host: 'b', issuer: 'a', address, pin: 'ab'.repeat(32), secret: 'cd'.repeat(16) };

test('a join token tolerates line breaks, and any other modification is detected', () => {
  const text = encodeToken(TOKEN);
  assert.deepEqual(decodeToken(` ${text.slice(0, 50)}\n${text.slice(50)}\n`), TOKEN);
  const edits = [fc.nat(text.length), fc.nat(text.length), fc.string()] as const;
  fc.assert(
    fc.property(...edits, (at, cut, put) => {
      const changed = text.slice(0, at) + put + text.slice(at + cut);
      fc.pre(changed.replace(/\s/g, '') !== text);
      assert.throws(() => decodeToken(changed), { code: 'ERR_DWCP_IDENTITY' });
    }),
  );
});

test('a join token grants one unused host name to one key, and only a valid member can renew its certificate', async (t) => {
  const ca = mkdtempSync(join(tmpdir(), 'dwcp-grants-'));
  t.after(() => rmSync(ca, { recursive: true }));
  saveAuthority(ca, await createAuthority());
  await signNextCrl(ca, []);
  const [yes, no] = [async () => true, async () => false];
  const request = (secret: string) => {
    const { publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const spki = publicKey.export({ type: 'spki', format: 'der' });
    return { host: 'b', secret, publicKey: spki.toString('base64') };
  };
  const expired = await createJoinSecret(ca, 'b', Date.now() - 1);
  await assert.rejects(redeemJoinToken(ca, request(expired), no), /expired on/);
  const secret = await createJoinSecret(ca, 'b', Date.now() + 600_000);
  await assert.rejects(redeemJoinToken(ca, request(expired), no), /is unknown/);
  await assert.rejects(redeemJoinToken(ca, request(secret), yes), /already has a host/);
  const first = request(secret);
  const [pem] = await Promise.all([
    redeemJoinToken(ca, first, no),
    assert.rejects(redeemJoinToken(ca, request(secret), no), /another key/),
  ]);
  assert.equal(await redeemJoinToken(ca, first, yes), pem);
  await assert.rejects(renewCertificate(ca, new X509Certificate(pem), no), /not in the cluster/);
  await redeemJoinToken(ca, request(await createJoinSecret(ca, 'b', Date.now() + 600_000)), no);
  await assert.rejects(renewCertificate(ca, new X509Certificate(pem), yes), /was revoked/);
});

test("a fresh certificate is due for renewal only if it lacks its host's DNS name", async () => {
  const { certificatePem } = await issueNodeIdentity(await createAuthority(), 'a');
  const certificate = new X509Certificate(certificatePem);
  assert.equal(isRenewalDue(certificate), false);
  Object.defineProperty(certificate, 'subjectAltName', { value: 'URI:dwcp:node:a' });
  assert.equal(isRenewalDue(certificate), true);
});

test('rejected join tokens are answered one at a time, without delaying a valid token', async (t) => {
  const service = new AuthorityService({
    answer: async (request) => {
      if (request.type === 'join' && request.secret !== 'valid') throw new Error('unknown');
      return {};
    },
    onRefused: () => {},
  });
  t.after(() => service.close());
  const answers: string[] = [];
  const present = (secret: string): Promise<unknown> =>
    new Promise((resolve) => {
      const write = (line: Buffer) => resolve(answers.push(JSON.parse(`${line}`).refusal?.message));
      const socket = new Duplex({ read: () => {}, write });
      socket.push(`${JSON.stringify({ type: 'join', host: 'b', secret, publicKey: '' })}\n`);
      service.serve(socket as TLSSocket);
    });
  const beganMs = performance.now();
  await Promise.all(['one', 'two', 'three', 'four', 'valid'].map(present));
  assert.deepEqual(answers, [undefined, 'unknown', 'unknown', 'unknown', 'unknown']);
  assert.ok(performance.now() - beganMs > 2 * REFUSAL_REPLY_GAP_MIN_MS);
});

test("shell completion offers commands, options, choices and the cluster's host and VM names", async () => {
  const after = (line: string) =>
    completionCandidates(buildProgram(), line.split(' '), async (kind) => [`${kind}1`]);
  assert.deepEqual(await after('ini'), ['init']);
  assert.deepEqual(await after('join --li'), ['--listen']);
  assert.deepEqual(await after('cluster consensus '), ['raft', 'pbft']);
  assert.deepEqual(await after('migrate --config x '), ['vm1']);
  assert.deepEqual(await after('migrate vm1 --to '), ['host1']);
  assert.deepEqual(await after('vm define x -- -'), []);
});
