import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lazyChannel } from '../../src/agent/admin/channel.ts';
import { LocalChannel } from '../../src/agent/admin/local-channel.ts';
import { encodeFrame, readFrames } from '../../src/agent/admin/local-frames.ts';
import { startAdminService } from '../../src/agent/admin/service.ts';
import { AdminClient } from '../../src/agent/admin-client.ts';
import type { MigrationProgress } from '../../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { Credentials } from '../../src/identity/credentials.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { FakeNode } from './fake-node.ts';
import { RECEIPT } from './samples.ts';

const identity = await issueNodeIdentity(await createAuthority(), 'a');

/** The socket's directory is open to all, and holds what a killed agent has left. */
async function startAgent(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-local-'));
  const localSocket = join(directory, 'run', 'admin');
  mkdirSync(dirname(localSocket), { mode: 0o755 });
  writeFileSync(localSocket, '');
  const [node, credentials] = [new FakeNode(), Credentials.of(identity)];
  const service = await startAdminService({
    node,
    credentials,
    localSocket,
    listen: { host: '127.0.0.1', port: 0 },
    operators: [],
    makeGuest: () => assert.fail('no test starts a guest'),
  });
  const adminPort = lazyChannel(() => Promise.reject(new Error('fell back to the admin port')));
  const client = new AdminClient(new LocalChannel(localSocket, adminPort));
  t.after(() => {
    client.close();
    service.close();
    rmSync(directory, { recursive: true });
  });
  return { node, credentials, service, localSocket, client };
}

test("only the agent's own user may enter the directory of the local socket", async (t) => {
  const { localSocket } = await startAgent(t);
  assert.equal(statSync(dirname(localSocket)).mode & 0o777, 0o700);
});

test("the local socket carries answers, a migration's progress and errors", async (t) => {
  const { client, node } = await startAgent(t);
  assert.deepEqual(await client.guests(), node.guests());
  const progress: MigrationProgress[] = [];
  assert.deepEqual(
    await client.migrate('vm1', { to: 'b' }, (each) => progress.push(each)),
    RECEIPT,
  );
  assert.ok(progress.length > 0);
  node.refusal = new DwcpError('ERR_DWCP_NOT_OWNER', 'not here', { hint: 'Ask b.' });
  const refusal = { code: 'ERR_DWCP_NOT_OWNER', message: 'not here', hint: 'Ask b.' };
  await assert.rejects(
    client.migrate('vm1', { to: 'b' }, () => {}),
    refusal,
  );
});

test("the local socket refuses calls once the host's certificate is revoked or has expired", async (t) => {
  const { client, credentials } = await startAgent(t);
  const revoked = t.mock.method(credentials, 'isRevoked', () => true);
  await assert.rejects(client.guests(), /the certificate of "a" was revoked/);
  // The refusal must arrive although the agent reads none of the upload.
  await assert.rejects(client.recovery({ type: 'restore', text: 'x'.repeat(4e6) }), /revoked/);
  revoked.mock.restore();
  const expiryMs = Date.parse(new X509Certificate(identity.certificatePem).validTo);
  t.mock.method(Date, 'now', () => expiryMs + 1);
  await assert.rejects(client.guests(), /the certificate of "a" expired/);
});

test('a backup crosses the local socket in both directions, and half an upload restores nothing', async (t) => {
  const { client, node, localSocket } = await startAgent(t);
  const text = 'é'.repeat(600_000);
  const restored: string[] = [];
  const recovery = {
    backupInParts: async () => ({ parts: [text, text] }),
    restore: async (parts: readonly string[]) => restored.push(parts.join('')),
  };
  Object.defineProperty(node, 'recovery', { value: recovery });
  const socket = connect(localSocket).resume();
  socket.end(encodeFrame('method', 'restore'));
  await once(socket, 'close');
  assert.equal((await client.recovery({ type: 'backup' })).text, text + text);
  await client.recovery({ type: 'restore', text });
  assert.deepEqual(restored, [text]);
});

test('the agent answers an unknown method and malformed frames with a failure, and goes on', async (t) => {
  const { client, localSocket } = await startAgent(t);
  const codeOf = async (...bytes: Buffer[]): Promise<number> => {
    const socket = connect(localSocket);
    socket.write(Buffer.concat(bytes));
    const { value } = await readFrames(socket, 1024).next();
    socket.destroy();
    return JSON.parse(String(value?.payload)).code;
  };
  assert.equal(await codeOf(encodeFrame('method', 'constructor')), 12);
  assert.equal(await codeOf(Buffer.from([0, 255, 255, 255, 255])), 8);
  assert.equal(await codeOf(Buffer.from('GET / HTTP/1.0')), 13);
  assert.equal(await codeOf(encodeFrame('method', 'status'), encodeFrame('end')), 13);
  await client.guests();
});

test('a local call times out, warns when its agent ends, and then falls back to the admin port', async (t) => {
  const { client, node, service } = await startAgent(t);
  const claim = t.mock.method(node, 'claim', () => new Promise(() => {}));
  await assert.rejects(client.call('claim', { guest: 'vm1' }, 20), { code: 'ERR_DWCP_TIMEOUT' });
  const dropped = client.call('claim', { guest: 'vm1' });
  await until(() => claim.mock.callCount() === 2, 'the agent has both calls');
  service.close();
  await assert.rejects(dropped, { code: 'ERR_DWCP_PEER_UNREACHABLE', hint: /still take effect/ });
  await assert.rejects(client.guests(), /fell back/);
});
