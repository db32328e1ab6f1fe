/** Three agents run from configuration files, as operators run them. A test may embed a host instead. */
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { parse, stringify } from 'yaml';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import { AdminClient } from '../../src/agent/admin-client.ts';
import { identityFiles, loadNode } from '../../src/identity/files.ts';
import type { DwcpNode } from '../../src/index.ts';
import { freePorts } from '../../src/lab/free-ports.ts';
import { until } from '../util/until.ts';

export const HOSTS = ['host-a', 'host-b', 'host-c'] as const;
export type Host = (typeof HOSTS)[number];

const SAVED = fileURLToPath(new URL('../../../test/compat/saved/', import.meta.url));
const THIS_RELEASE = fileURLToPath(new URL('../../../', import.meta.url));
const DWCP = 'bin/dwcp.js';
const PORTS_EACH = 4;
const ENDED_WITHIN_MS = 120_000;

export class Group {
  readonly directory: string = mkdtempSync(join(tmpdir(), 'dwcp-compat-'));
  readonly #agents = new Map<Host, ChildProcess>();
  #ports: readonly number[] = [];

  /** Creates a cluster with empty data directories. */
  static async fresh(more: object = {}): Promise<Group> {
    const group = await Group.onSaved('group.tar.gz', more);
    rmSync(join(group.directory, 'data'), { recursive: true });
    return group;
  }

  /**
   * Creates a cluster on data directories that release 0.1.0 wrote, with certificates reissued by
   * its CA.
   */
  static async onSaved(archive: string, more: object = {}): Promise<Group> {
    const group = new Group();
    execFileSync('tar', ['-C', group.directory, '-xzf', join(SAVED, archive)]);
    group.#ports = await freePorts(HOSTS.length * PORTS_EACH);
    for (const name of [...HOSTS, 'operator']) await group.keys('issue', name);
    await group.keys('crl');
    for (const host of HOSTS) group.#configure(host, more);
    return group;
  }

  port(host: Host, which: 'control' | 'bulk' | 'admin' | 'metrics'): number {
    const at = ['control', 'bulk', 'admin', 'metrics'].indexOf(which);
    return this.#ports[HOSTS.indexOf(host) * PORTS_EACH + at] ?? 0;
  }

  /** Runs `dwcp keys` in the cluster's directory, which contains the CA's. */
  async keys(...args: readonly string[]): Promise<void> {
    const options = { cwd: this.directory, timeout: ENDED_WITHIN_MS, env: environment() };
    await promisify(execFile)(
      process.execPath,
      [join(THIS_RELEASE, DWCP), 'keys', ...args],
      options,
    );
  }

  /** Calls the agent of `host` as an operator, on a new connection, because agents restart. */
  async ask<T>(host: Host, call: (client: AdminClient) => Promise<T>): Promise<T> {
    const client = new AdminClient({
      address: { host: '127.0.0.1', port: this.port(host, 'admin') },
      identity: loadNode(identityFiles(join(this.directory, 'dwcp-keys/operator'), 'operator')),
      expectedNode: host,
    });
    try {
      return await call(client);
    } finally {
      client.close();
    }
  }

  /** Resolves once the agent is ready. `release` is the directory of a built checkout. */
  async start(host: Host, release: string = THIS_RELEASE): Promise<void> {
    const args = [join(release, DWCP), 'agent', '--json', '--config', `${host}.yaml`];
    const stdio = ['ignore', 'pipe', 'inherit'] as const;
    const agent = spawn(process.execPath, args, {
      cwd: this.directory,
      env: environment(),
      stdio: [...stdio],
    });
    this.#agents.set(host, agent);
    const lines = createInterface({ input: agent.stdout ?? process.stdin });
    await once(lines, 'line');
  }

  /** Starts `id` as a node in this process, as a host agent would. */
  async embed(id: Host, release: string = THIS_RELEASE): Promise<DwcpNode> {
    const library = join(release, 'dist/src/index.js');
    const { startNode } = (await import(library)) as typeof import('../../src/index.ts');
    const addressOf = (host: Host) => ({ host: '127.0.0.1', port: this.port(host, 'control') });
    return startNode({
      id,
      listen: addressOf(id),
      peers: HOSTS.filter((peer) => peer !== id).map((peer) => ({ id: peer, ...addressOf(peer) })),
      group: { voters: HOSTS, electionMs: 2000 },
      dataDir: join(this.directory, 'data', id),
      identity: identityFiles(join(this.directory, 'dwcp-keys', id), id),
    });
  }

  status(host: Host): Promise<AgentStatus> {
    return this.ask(host, (client) => client.status());
  }

  /** Finds the files with this name in the run directories of all QEMUs. */
  runFiles(name: string): readonly string[] {
    return HOSTS.flatMap((host) => {
      const guests = join(this.directory, 'data', host, 'qemu-guests');
      return existsSync(guests) ? readdirSync(guests).map((run) => join(guests, run, name)) : [];
    }).filter(existsSync);
  }

  /** Waits until every agent knows a leader and is connected to the others. */
  async gathered(): Promise<void> {
    for (const host of HOSTS) {
      await until(async () => {
        const { group, peers } = await this.status(host);
        return group.leader !== null && peers.every(({ connected }) => connected) ? true : null;
      }, `${host} has a leader and all links`);
    }
  }

  async stop(host: Host): Promise<void> {
    const agent = this.#agents.get(host);
    this.#agents.delete(host);
    if (agent === undefined || agent.exitCode !== null) return;
    const ended = once(agent, 'exit');
    agent.kill('SIGTERM');
    await ended;
  }

  async close(): Promise<void> {
    await Promise.all(HOSTS.map((host) => this.stop(host)));
    // Guests outlive their agents. Find them by the cluster's directory in their command line.
    for (const entry of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
      try {
        const args = readFileSync(`/proc/${entry}/cmdline`, 'utf8');
        if (args.includes(`${this.directory}/`)) process.kill(Number(entry), 'SIGKILL');
      } catch {
        // The process ended meanwhile.
      }
    }
    rmSync(this.directory, { recursive: true, force: true });
  }

  /**
   * Writes release 0.1.0's example configuration, with all its keys, using local paths and ports
   * plus the settings in `more`.
   */
  #configure(host: Host, more: object): void {
    const text = readFileSync(join(SAVED, 'agent.yaml'), 'utf8');
    const example = parse(text) as Record<string, Record<string, unknown>>;
    const address = (which: Parameters<Group['port']>[1], of: Host = host) =>
      `127.0.0.1:${this.port(of, which)}`;
    const keys = join('dwcp-keys', host);
    const settings = {
      ...example,
      id: host,
      listen: address('control'),
      bulkPort: this.port(host, 'bulk'),
      peers: HOSTS.filter((peer) => peer !== host).map((id) => ({
        id,
        address: address('control', id),
        trustedNetwork: false,
      })),
      // A long election timeout, because three agents share the CPUs with other tests.
      group: { ...example['group'], voters: [...HOSTS], electionMs: 2000 },
      dataDir: join('data', host),
      identity: {
        certFile: join(keys, `${host}.pem`),
        keyFile: join(keys, `${host}.key.pem`),
        caFile: join(keys, 'ca.pem'),
        crlFile: 'dwcp-keys/crl.pem',
        revokedFile: 'revoked',
      },
      admin: { ...example['admin'], listen: address('admin') },
      metrics: { ...example['metrics'], listen: address('metrics') },
      cache: { dir: `cache-${host}`, maxBytes: '64MiB', secretFile: 'content.secret' },
      log: { level: 'error' },
      ...more,
    };
    writeFileSync(join(this.directory, `${host}.yaml`), stringify(settings));
  }
}

/** Drops inherited DWCP_ variables, which would change the agents' behaviour. */
function environment(): NodeJS.ProcessEnv {
  const kept = Object.entries(process.env).filter(([name]) => !name.startsWith('DWCP_'));
  return { ...Object.fromEntries(kept), DWCP_NO_SETUP: '1' };
}
