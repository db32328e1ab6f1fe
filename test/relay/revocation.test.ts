/** `dwcp relay` as host b, with the relays of other hosts dialling it on loopback. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { startRelay } from '../../src/actors/relay/start.ts';
import { loadRelayCredentials } from '../../src/cli/relay-credentials.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveAuthority, saveFile, saveNodeIdentity } from '../../src/identity/files.ts';
import {
  recordIssuedCertificate,
  serialsIssuedTo,
  signNextCrl,
} from '../../src/identity/revocation-signing.ts';
import { until } from '../util/until.ts';

const BIN = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const REFUSED = /refused: .*(revoked|REVOKED)/;

const authority = await createAuthority();
const [a, b] = [await issueNodeIdentity(authority, 'a'), await issueNodeIdentity(authority, 'b')];

/** Writes the CA's directory and b's, which has no CRL yet. */
function createFiles(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-relay-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const ca = join(directory, 'ca');
  saveAuthority(ca, authority);
  recordIssuedCertificate(ca, a.certificatePem);
  const crl = join(directory, 'crl.pem');
  const revokeA = async (): Promise<void> => {
    const { crlFile } = await signNextCrl(ca, serialsIssuedTo(ca, 'a'));
    saveFile(crl, readFileSync(crlFile, 'utf8'));
  };
  return { directory, identity: saveNodeIdentity(directory, b).certFile, crl, revokeA };
}

/** Starts the command as b, and a relay as a, which dials because its name is lower. */
async function startRelays(t: TestContext, identity: string, ...args: string[]) {
  // b needs an address for a, although it never dials it.
  const unused = createServer((socket) => socket.destroy());
  await once(unused.listen(0, '127.0.0.1'), 'listening');
  t.after(() => unused.close());
  const child = spawn(process.execPath, [
    ...[BIN, 'relay', '--json', '--identity', identity, '--listen', '127.0.0.1:0'],
    ...['--peer', `a=127.0.0.1:${(unused.address() as AddressInfo).port}`, ...args],
  ]);
  const exited = once(child, 'exit');
  t.after(() => {
    child.kill('SIGKILL');
    return exited;
  });
  let [stdout, log] = ['', ''];
  child.stdout.on('data', (text) => {
    stdout += text;
  });
  child.stderr.on('data', (text) => {
    log += text;
  });
  const seen = (): string => log;
  await until(() => stdout.includes('\n'), 'b is ready', { seen });
  const listen = { host: '127.0.0.1', port: 0 };
  const peers = [{ id: 'b', address: { ...listen, port: JSON.parse(stdout).controlPort } }];
  const peer = await startRelay({ identity: a, listen, peers, forwards: [], accept: [], log() {} });
  t.after(() => peer.stop());
  const logs = (pattern: RegExp) => until(() => pattern.test(log), `b logs ${pattern}`, { seen });
  return { child, logs, log: seen };
}

test('a relay refuses a host that the crl.pem beside its certificate revokes', async (t) => {
  const { identity, revokeA } = createFiles(t);
  await revokeA();
  const { logs, log } = await startRelays(t, identity);
  await logs(new RegExp(`${REFUSED.source}|a link is up`));
  assert.doesNotMatch(log(), /a link is up/);
});

test('a relay starts without a CRL, and closes a link when a new CRL revokes the peer', async (t) => {
  const { identity, revokeA } = createFiles(t);
  const { logs } = await startRelays(t, identity);
  await logs(/no CRL is checked.*a link is up/s);
  await revokeA();
  await logs(/the certificate of a was revoked.*a link is down/);
  await logs(REFUSED);
});

test('a relay refuses a host that --revoked names, and reloads its files on SIGHUP', async (t) => {
  const { directory, identity } = createFiles(t);
  const revoked = join(directory, 'revoked');
  writeFileSync(revoked, 'a\n');
  const { child, logs, log } = await startRelays(t, identity, '--revoked', revoked);
  await logs(REFUSED);
  assert.doesNotMatch(log(), /a link is up/);
  child.kill('SIGHUP');
  await logs(/reloaded the certificates/);
});

test("a relay's CRL stays in force when its file is removed", async (t) => {
  const { identity, crl, revokeA } = createFiles(t);
  await revokeA();
  const credentials = loadRelayCredentials({ identity });
  rmSync(crl);
  assert.throws(() => credentials.reload(), /crl\.pem: ENOENT/);
  assert.equal(credentials.revocationList?.serials.size, 1);
});

test('the file that --crl names must exist, and is used even after it expires', async (t) => {
  const { directory, identity, crl, revokeA } = createFiles(t);
  const options = { identity, crl: join(directory, 'other.pem') };
  assert.throws(() => loadRelayCredentials(options), /other\.pem: ENOENT/);
  await revokeA();
  copyFileSync(crl, options.crl);
  rmSync(crl);
  const expiredAtMs = loadRelayCredentials(options).revocationList?.nextUpdateMs ?? 0;
  t.mock.method(Date, 'now', () => expiredAtMs + 1);
  assert.equal(loadRelayCredentials(options).revocationList?.serials.size, 1);
});
