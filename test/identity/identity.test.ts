import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { chmodSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { checkServerIdentity } from 'node:tls';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import {
  loadAuthority,
  loadNode,
  saveAuthority,
  saveNodeIdentity,
} from '../../src/identity/files.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-identity-'));
after(() => rmSync(directory, { recursive: true }));

test("a host's identity loads unchanged from its saved files, which only their owner can read", async () => {
  saveAuthority(join(directory, 'ca'), await createAuthority());
  const authority = loadAuthority(join(directory, 'ca'));
  const identity = await issueNodeIdentity(authority, 'host-a');
  const files = saveNodeIdentity(join(directory, 'node'), identity);
  assert.deepEqual(loadNode(files), identity);
  for (const path of Object.values(files)) assert.equal(statSync(path).mode & 0o777, 0o600);
});

test("a TLS client's usual check accepts a certificate under its host's name, and under no other", async () => {
  const authority = await createAuthority();
  const names = ['host-a', 'host_b.example', '10.0.0.1'];
  for (const host of names) {
    const certificate = new X509Certificate(
      (await issueNodeIdentity(authority, host)).certificatePem,
    );
    // Like Go, ignore the subject.
    const peer = { ...certificate.toLegacyObject(), subject: {} as never };
    const isAccepted = (name: string) => checkServerIdentity(name, peer) === undefined;
    assert.deepEqual([...names, 'localhost', '127.0.0.1'].filter(isAccepted), [host]);
  }
});

test('saving a CA never overwrites an existing one', async () => {
  const authority = await createAuthority();
  saveAuthority(join(directory, 'once'), authority);
  const error = { code: 'ERR_DWCP_IDENTITY', message: /already exists/ };
  assert.throws(() => saveAuthority(join(directory, 'once'), authority), error);
});

test('a missing, mismatched or world-readable certificate or key is refused when the identity is loaded', async () => {
  const authority = await createAuthority();
  const files = saveNodeIdentity(join(directory, 'bad'), await issueNodeIdentity(authority, 'b'));
  const others = saveNodeIdentity(
    join(directory, 'others'),
    await issueNodeIdentity(await createAuthority(), 'b'),
  );
  const refuses = (change: Partial<typeof files>, message: RegExp): void => {
    assert.throws(() => loadNode({ ...files, ...change }), { code: 'ERR_DWCP_IDENTITY', message });
  };
  refuses({ certFile: join(directory, 'none.pem') }, /none\.pem/);
  refuses({ keyFile: others.keyFile }, /is not the key of/);
  refuses({ caFile: others.caFile }, /was not signed by/);
  refuses({ certFile: files.keyFile }, /not a PEM file of the right kind/);
  const authorityFiles = { certFile: files.caFile, keyFile: join(directory, 'ca.key.pem') };
  writeFileSync(authorityFiles.keyFile, authority.privateKeyPem, { mode: 0o600 });
  refuses(authorityFiles, /names no dwcp node/);
  chmodSync(files.keyFile, 0o644);
  refuses({}, /other users can read/);
});

test('no certificate is issued for a host id that is empty, too long or has special characters', async () => {
  const authority = await createAuthority();
  for (const id of ['', '../a', 'a b', 'a, URI:dwcp:node:b', 'x'.repeat(64)]) {
    await assert.rejects(issueNodeIdentity(authority, id), { code: 'ERR_DWCP_IDENTITY' }, id);
  }
});
