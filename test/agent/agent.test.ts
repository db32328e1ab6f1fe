import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { pino } from 'pino';
import { AdminClient } from '../../src/agent/admin-client.ts';
import { type AgentDependencies, runAgent } from '../../src/agent/agent.ts';
import { agentConfigSchema } from '../../src/agent/config-schema.ts';
import type { StartNodeOptions } from '../../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { FakeNode } from './fake-node.ts';
import { MODE_RULES } from './samples.ts';

const LOOPBACK = { host: '127.0.0.1', port: 0 };

test('an agent starts its node from the configuration, serves admin and health requests, and stops serving on stop', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-agent-'));
  try {
    const identity = await issueNodeIdentity(await createAuthority(), 'a');
    const config = agentConfigSchema.parse({
      id: 'a',
      listen: LOOPBACK,
      bulkPort: 7001,
      peers: [{ id: 'b', address: { host: '127.0.0.1', port: 1 } }],
      group: { voters: ['a'], join: false, electionMs: 600 },
      dataDir: join(directory, 'data'),
      labels: { site: 'x' },
      identity: saveNodeIdentity(directory, identity),
      admin: { listen: LOOPBACK, operators: [] },
      metrics: { listen: LOOPBACK, hosts: [] },
      link: {
        mode: 'datacenter',
        modeRules: MODE_RULES,
        encryption: 'on',
        cipher: 'aes-128-gcm',
        streams: 'auto',
        threads: 3,
        chunkBytes: 65_536,
        windowBytes: 2 ** 21,
        congestionControl: 'reno',
        transport: 'auto',
        requireTransport: false,
        maxBandwidth: 5000,
      },
      migrations: {
        concurrent: 3,
        resumeGraceMs: 9,
        throttlePercentMax: 0,
        allowPostcopy: true,
        directUnderKvm: false,
        diskReferences: false,
        sharePages: false,
        maxCpuPercent: 50,
        maxBandwidth: 700,
      },
      cache: null,
      qemu: { binary: 'qemu-system-x86_64', args: [], env: {} },
      log: { level: 'info' },
    });
    const node = new FakeNode();
    const started: StartNodeOptions[] = [];
    const dependencies: AgentDependencies = {
      startNode: (options) => {
        started.push(options);
        return Promise.resolve(node);
      },
      makeGuest: () => assert.fail('no guest was asked for'),
      logger: pino({ level: 'silent' }),
    };
    const agent = await runAgent(config, dependencies);
    const { peers, identity: _files, dataDir, logger, ...told } = started[0] ?? assert.fail();
    assert.deepEqual(peers, [{ id: 'b', host: '127.0.0.1', port: 1 }]);
    assert.ok(dataDir === config.dataDir && logger === dependencies.logger);
    assert.deepEqual(told, {
      id: 'a',
      listen: LOOPBACK,
      bulkPort: 7001,
      advertise: config.advertise,
      advertiseBulkPort: config.advertiseBulkPort,
      migrationNetwork: config.migrations.network,
      linkMode: 'datacenter',
      linkModeRules: MODE_RULES,
      streams: 'auto',
      threads: 3,
      chunkBytes: 65_536,
      windowBytes: 2 ** 21,
      congestionControl: 'reno',
      maxBandwidth: 5000,
      transport: 'auto',
      requireTransport: false,
      encryption: 'on',
      cipher: 'aes-128-gcm',
      maxConcurrentMigrations: 3,
      resumeGraceMs: 9,
      guardSocket: '/run/dwcp-guard/socket',
      throttlePercentMax: 0,
      allowPostcopy: true,
      directUnderKvm: false,
      diskReferences: false,
      sharePages: false,
      maxCpuPercent: 50,
      migrationBandwidth: 700,
      qemu: config.qemu,
      group: config.group,
      libvirt: config.libvirt,
      memoryOvercommit: config.memoryOvercommit,
      placement: config.placement,
      network: config.network,
      fencing: config.fencing,
      shutdown: config.shutdown,
      labels: { site: 'x' },
    });
    const address = { host: '127.0.0.1', port: agent.adminPort };
    const client = new AdminClient({ address, identity, expectedNode: 'a' });
    assert.equal((await client.status()).node, 'a');
    client.close();
    const health = `http://127.0.0.1:${agent.metricsPort}/health`;
    assert.equal((await fetch(health)).status, 200);
    await agent.stop();
    await assert.rejects(fetch(health));
  } finally {
    rmSync(directory, { recursive: true });
  }
});
