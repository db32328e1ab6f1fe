/** The files of a host that is a cluster by itself. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { AdminClient } from '../../../src/agent/admin-client.ts';
import { createAuthority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../../src/identity/files.ts';
import { freePorts } from '../../../src/lab/free-ports.ts';

export interface Host {
  readonly directory: string;
  readonly config: string;
  readonly metricsPort: number;
  /** The name that the agent gives on its admin port. */
  askName(): Promise<string>;
  /** Runs `cleanUp` after the test, before the files go. */
  defer(cleanUp: () => unknown): void;
}

export async function setUpHost(t: TestContext): Promise<Host> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-embedded-'));
  const deferred: (() => unknown)[] = [];
  t.after(async () => {
    for (const cleanUp of deferred) await cleanUp();
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
  });
  const identity = await issueNodeIdentity(await createAuthority(), 'a');
  const [adminPort = 0, metricsPort = 0] = await freePorts(2);
  const config = join(directory, 'agent.yaml');
  const settings = {
    id: 'a',
    listen: '127.0.0.1:0',
    dataDir: 'data',
    identity: saveNodeIdentity(directory, identity),
    admin: { listen: `127.0.0.1:${adminPort}` },
    metrics: { listen: `127.0.0.1:${metricsPort}` },
  };
  writeFileSync(config, JSON.stringify(settings));
  const askName = async (): Promise<string> => {
    const address = { host: '127.0.0.1', port: adminPort };
    const client = new AdminClient({ address, identity, expectedNode: 'a' });
    try {
      return (await client.status()).node;
    } finally {
      client.close();
    }
  };
  return { directory, config, metricsPort, askName, defer: (each) => void deferred.push(each) };
}
