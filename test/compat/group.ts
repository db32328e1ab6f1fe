/**
 * Three agents run as operators run them, through configuration files and the command line. A test
 * may embed one of the hosts instead.
 */
import { type ChildProcess, execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { parse, stringify } from 'yaml';
import type { AgentStatus } from '../../src/agent/admin/status-wire.ts';
import { identityFiles } from '../../src/identity/files.ts';
import { type DwcpNode, type StartNodeOptions, startNode } from '../../src/index.ts';
import { freePorts } from '../../src/lab/free-ports.ts';
import { until } from '../util/until.ts';
import { codeOf, SavedAdmin } from './admin.ts';

export const HOSTS = ['host-a', 'host-b', 'host-c'] as const;
export type Host = (typeof HOSTS)[number];

const SAVED = fileURLToPath(new URL('../../../test/compat/saved/', import.meta.url));
const DWCP = fileURLToPath(new URL('../../../bin/dwcp.js', import.meta.url));
const PORTS_EACH = 4;
const ENDED_WITHIN_MS = 120_000;

/** The result of a command. `documents` holds the output lines that are JSON. */
export interface Reply {
  readonly status: number;
  readonly stderr: string;
  readonly documents: readonly unknown[];
}

export interface GuestOptions {
  readonly memoryBytes?: number;
  readonly zeroShare?: number;
}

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
   * Creates a cluster on data directories that the old release wrote, with certificates reissued by
   * its CA.
   */
  static async onSaved(archive: string, more: object = {}): Promise<Group> {
    const group = new Group();
    execFileSync('tar', ['-C', group.directory, '-xzf', join(SAVED, archive)]);
    group.#ports = await freePorts(HOSTS.length * PORTS_EACH);
    for (const name of [...HOSTS, 'operator']) await group.dwcp('keys', 'issue', name);
    await group.dwcp('keys', 'crl');
    for (const host of HOSTS) group.#configure(host, more);
    return group;
  }

  port(host: Host, which: 'control' | 'bulk' | 'admin' | 'metrics'): number {
    const at = ['control', 'bulk', 'admin', 'metrics'].indexOf(which);
    return this.#ports[HOSTS.indexOf(host) * PORTS_EACH + at] ?? 0;
  }

  /** Runs dwcp in the cluster's directory, which contains the CA's. Never rejects. */
  dwcp(...args: readonly string[]): Promise<Reply> {
    return this.run(DWCP, args);
  }

  run(program: string, args: readonly string[]): Promise<Reply> {
    const options = { cwd: this.directory, timeout: ENDED_WITHIN_MS, env: environment() };
    return new Promise((resolve) => {
      execFile(process.execPath, [program, ...args, '--json'], options, (error, stdout, stderr) => {
        const documents = stdout.split('\n').flatMap((line) => {
          return line.startsWith('{') || line.startsWith('[') ? [JSON.parse(line) as unknown] : [];
        });
        // A command that was killed, for example at the timeout, has no exit code.
        resolve({ status: error === null ? 0 : Number(error.code ?? -1), stderr, documents });
      });
    });
  }

  /** Runs a dwcp command against the agent of `host`. */
  ask(host: Host, ...args: readonly string[]): Promise<Reply> {
    return this.dwcp(...args, '--config', `${host}.yaml`);
  }

  /**
   * Resolves with what the agent printed once it was ready. `program` may be the old release's
   * dwcp.
   */
  async start(host: Host, program: string = DWCP): Promise<unknown> {
    const args = [program, 'agent', '--json', '--config', `${host}.yaml`];
    const stdio = ['ignore', 'pipe', 'inherit'] as const;
    const agent = spawn(process.execPath, args, {
      cwd: this.directory,
      env: environment(),
      stdio: [...stdio],
    });
    this.#agents.set(host, agent);
    const lines = createInterface({ input: agent.stdout ?? process.stdin });
    const [line] = (await once(lines, 'line')) as [string];
    return JSON.parse(line);
  }

  /** Starts `id` as a node of this checkout in this process, as a host agent would. */
  embed(id: Host, more: Partial<StartNodeOptions> = {}): Promise<DwcpNode> {
    const addressOf = (host: Host) => ({ host: '127.0.0.1', port: this.port(host, 'control') });
    return startNode({
      id,
      listen: addressOf(id),
      peers: HOSTS.filter((peer) => peer !== id).map((peer) => ({ id: peer, ...addressOf(peer) })),
      group: { voters: HOSTS, electionMs: 2000 },
      dataDir: join(this.directory, 'data', id),
      identity: identityFiles(join(this.directory, 'dwcp-keys', id), id),
      ...more,
    });
  }

  /** Runs an agent that is expected to end by itself. */
  refusedStart(host: Host, program: string): Promise<Reply> {
    return this.run(program, ['agent', '--config', `${host}.yaml`]);
  }

  async status(host: Host): Promise<AgentStatus> {
    const { documents, stderr } = await this.ask(host, 'status');
    if (documents.length === 0) throw new Error(`${host} gave no status: ${stderr}`);
    return documents[0] as AgentStatus;
  }

  admin(host: Host): SavedAdmin {
    const directory = join(this.directory, 'dwcp-keys/operator');
    return new SavedAdmin({ directory, agent: host, port: this.port(host, 'admin') });
  }

  /** Starts a self-checking memory guest. Resolves with its process id once it runs. */
  guest(host: Host, name: string, wanted: GuestOptions = {}): Promise<number> {
    const plain = { memoryBytes: 16 * 2 ** 20, dirtyBytesPerSec: 2 ** 20 };
    return this.startGuest(host, 'memory', name, { ...plain, ...wanted });
  }

  async startGuest(host: Host, kind: string, name: string, wanted: object): Promise<number> {
    const admin = this.admin(host);
    try {
      const options = JSON.stringify(wanted);
      // Retry, because an election may still be in progress.
      const { pid } = await until(
        () =>
          admin.ask('StartGuest', { kind, name, options_json: options }).catch((error) => {
            if (codeOf(error) === 'ERR_DWCP_NO_QUORUM') return null;
            throw error;
          }),
        `${name} starts on ${host}`,
      );
      return Number(pid);
    } finally {
      admin.close();
    }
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

  signal(host: Host, signal: NodeJS.Signals): void {
    this.#agents.get(host)?.kill(signal);
  }

  /** Stops the agent and returns its exit status. */
  async stop(host: Host): Promise<number | null> {
    const agent = this.#agents.get(host);
    if (agent === undefined) return null;
    this.#agents.delete(host);
    if (agent.exitCode !== null) return agent.exitCode;
    const ended = once(agent, 'exit');
    agent.kill('SIGTERM');
    await ended;
    return agent.exitCode;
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
   * Writes the old release's example configuration, with all its keys, using local paths and ports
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
