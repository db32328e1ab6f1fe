import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { withAgent } from '../../src/cli/agent-connection.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { DwcpError } from '../../src/util/errors.ts';

test('a mistake in the configuration stops a command only if it cannot reach the agent', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-connection-'));
  t.after(() => rmSync(directory, { recursive: true }));
  saveNodeIdentity(directory, await issueNodeIdentity(await createAuthority(), 'a'));
  const config = join(directory, 'agent.yaml');
  const write = (admin: string): void =>
    writeFileSync(
      config,
      `id: a
listen: 127.0.0.1:0
dataDir: data
identity: { certFile: a.pem, keyFile: a.key.pem, caFile: ca.pem }
admin: { listen: "${admin}" }
link: { streams: many }
`,
    );
  write('127.0.0.1:0');
  assert.equal(await withAgent({ config }, async () => 'ran'), 'ran');
  await assert.rejects(
    withAgent({ config }, (client) => client.status()),
    { code: 'ERR_DWCP_CONFIG', message: /link\.streams/ },
  );
  const peerIsDown = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'host "b" does not answer');
  await assert.rejects(
    withAgent({ config }, () => Promise.reject(peerIsDown)),
    peerIsDown,
  );
  await assert.rejects(
    withAgent({ config, agent: '127.0.0.1:0' }, (client) => client.status()),
    { code: 'ERR_DWCP_PEER_UNREACHABLE' },
  );
  write('nowhere');
  await assert.rejects(
    withAgent({ config }, async () => 'ran'),
    { code: 'ERR_DWCP_CONFIG', message: /admin\.listen/ },
  );
});
