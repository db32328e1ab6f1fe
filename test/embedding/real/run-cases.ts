/** Runs cases of the conformance suite on three real nodes in this process, linked over loopback. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { realDependencies } from '../../../src/actors/assembly/real-dependencies.ts';
import { type NodeDependencies, startNodeFrom } from '../../../src/actors/assembly/start.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { StartNodeOptions } from '../../../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { identityFiles, saveNodeIdentity } from '../../../src/identity/files.ts';
import { reserveFreePortRange } from '../../../src/lab/free-ports.ts';
import type { HostPort } from '../../../src/ports/transport.ts';
import {
  type EmbedderCase,
  HOSTS,
  type Host,
  type TestCluster,
} from '../../conformance/embedder/cluster.ts';
import { until } from '../../util/until.ts';
import { LOOPBACK, Switchboard } from './switchboard.ts';

/** Long enough for a busy machine on which one process runs all three nodes. */
const ELECTION_MS = 500;

export function runOnRealNodes(cases: readonly EmbedderCase[]): void {
  for (const { name, actors, hostOptions, run } of cases) {
    test(`real nodes: ${name}`, async (context) => {
      const cluster = new RealCluster((host) => ({
        actors: actors?.(host) ?? [],
        ...hostOptions?.(host),
      }));
      context.after(() => cluster.close());
      await cluster.open();
      await run(cluster);
    });
  }
}

export class RealCluster implements TestCluster {
  readonly #root = mkdtempSync(join(tmpdir(), 'dwcp-embedder-'));
  readonly #switchboard = new Switchboard();
  readonly #nodes = new Map<Host, DwcpNode>();
  readonly #optionsOf: (host: Host) => Partial<StartNodeOptions>;
  #firstPort = 0;

  constructor(optionsOf: (host: Host) => Partial<StartNodeOptions> = () => ({})) {
    this.#optionsOf = optionsOf;
  }

  async open(): Promise<void> {
    this.#firstPort = await reserveFreePortRange(2 * HOSTS.length);
    const authority = await createAuthority();
    for (const host of HOSTS) {
      saveNodeIdentity(join(this.#root, host), await issueNodeIdentity(authority, host));
      for (const peer of peersOf(host)) {
        await this.#switchboard.addRoute(host, peer, this.#controlPort(peer));
        await this.#switchboard.addRoute(host, peer, this.#bulkPort(peer));
      }
    }
    for (const host of HOSTS) await this.#startNode(host);
    for (const host of HOSTS) await this.#untilLinked(host);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#nodes.values()].map((node) => node.stop()));
    this.#switchboard.close();
    rmSync(this.#root, { recursive: true, force: true });
  }

  node(host: Host): DwcpNode {
    return this.#nodes.get(host) ?? assert.fail(`${host} is stopped`);
  }

  async stop(host: Host): Promise<void> {
    const node = this.node(host);
    this.#nodes.delete(host);
    await node.stop();
  }

  async start(host: Host): Promise<void> {
    await this.#startNode(host);
    await this.node(host).ready();
  }

  isolate(host: Host): void {
    this.#switchboard.isolate(host);
  }

  heal(): void {
    this.#switchboard.heal();
  }

  async #startNode(host: Host): Promise<void> {
    const options: StartNodeOptions = {
      id: host,
      listen: { host: LOOPBACK, port: this.#controlPort(host) },
      bulkPort: this.#bulkPort(host),
      peers: peersOf(host).map((id) => ({ id, host: LOOPBACK, port: this.#controlPort(id) })),
      dataDir: join(this.#root, host, 'data'),
      identity: identityFiles(join(this.#root, host), host),
      group: { voters: HOSTS, electionMs: ELECTION_MS },
      ...this.#optionsOf(host),
    };
    const redirect = (address: HostPort): HostPort => this.#switchboard.redirect(host, address);
    this.#nodes.set(
      host,
      await startNodeFrom(options, redirected(realDependencies(options), redirect)),
    );
  }

  async #untilLinked(host: Host): Promise<void> {
    const node = this.node(host);
    const isLinked = () => node.peers().every(({ connected, streams }) => connected && streams > 0);
    await until(() => isLinked() && node.group().leader !== null, `${host} is linked`);
  }

  #controlPort(host: Host): number {
    return this.#firstPort + 2 * HOSTS.indexOf(host);
  }

  #bulkPort(host: Host): number {
    return this.#controlPort(host) + 1;
  }
}

function peersOf(host: Host): readonly Host[] {
  return HOSTS.filter((other) => other !== host);
}

/** Makes both transports dial the address that `redirect` returns. */
function redirected(
  dependencies: NodeDependencies,
  redirect: (address: HostPort) => HostPort,
): NodeDependencies {
  const dialBulk = dependencies.bulk.dial.bind(dependencies.bulk);
  dependencies.bulk.dial = (options) =>
    dialBulk({ ...options, address: redirect(options.address) });
  const makeControlTransport: NodeDependencies['makeControlTransport'] = (...args) => {
    const control = dependencies.makeControlTransport(...args);
    return { ...control, dial: (address, ...rest) => control.dial(redirect(address), ...rest) };
  };
  return { ...dependencies, makeControlTransport };
}
