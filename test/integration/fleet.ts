/**
 * Any number of real nodes in this process, with real sockets and files. Tests stop and start them
 * by name.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { type DwcpNode, startNode } from '../../src/index.ts';
import { freePorts } from '../../src/lab/free-ports.ts';

export class Fleet {
  readonly nodes: Map<string, DwcpNode> = new Map();
  readonly directory: string = mkdtempSync(join(tmpdir(), 'dwcp-fleet-'));
  readonly #names: readonly string[];
  readonly #voters: readonly string[];
  #ground: Promise<{ readonly authority: Authority; readonly ports: readonly number[] }> | null =
    null;

  /** `voters` bootstrap the cluster, and the others join it. All nodes are peers of each other. */
  constructor(names: readonly string[], voters: readonly string[]) {
    this.#names = names;
    this.#voters = voters;
  }

  node(name: string): DwcpNode {
    const node = this.nodes.get(name);
    if (node === undefined) throw new Error(`${name} does not run`);
    return node;
  }

  async start(name: string): Promise<DwcpNode> {
    this.#ground ??= this.#prepare();
    const { authority, ports } = await this.#ground;
    const identity = saveNodeIdentity(
      join(this.directory, name),
      await issueNodeIdentity(authority, name),
    );
    const peers = this.#names
      .map((id, at) => ({ id, host: '127.0.0.1', port: ports[at] ?? 0 }))
      .filter(({ id }) => id !== name);
    const node = await startNode({
      id: name,
      peers,
      identity,
      dataDir: join(this.directory, name, 'data'),
      listen: { host: '127.0.0.1', port: ports[this.#names.indexOf(name)] ?? 0 },
      // A long election timeout, because all nodes share this process, and other tests share the
      // machine.
      group: { voters: this.#voters, electionMs: 1000 },
      streams: 1,
      linkMode: 'datacenter',
    });
    this.nodes.set(name, node);
    return node;
  }

  async #prepare(): Promise<{ authority: Authority; ports: readonly number[] }> {
    return { authority: await createAuthority(), ports: await freePorts(this.#names.length) };
  }

  async stop(name: string): Promise<void> {
    await this.nodes.get(name)?.stop();
    this.nodes.delete(name);
  }

  async end(): Promise<void> {
    await Promise.all([...this.nodes.keys()].map((name) => this.stop(name)));
    rmSync(this.directory, { recursive: true, force: true });
  }
}
