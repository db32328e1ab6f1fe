/**
 * Runs one process per host on loopback. Each gets its node's options as JSON in its first argument,
 * sends a message when it is ready, and answers each order with one message.
 */
import { type ChildProcess, fork, type Serializable } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { StartNodeOptions } from '../src/api.ts';
import { createAuthority, issueNodeIdentity } from '../src/identity/authority.ts';
import { saveNodeIdentity } from '../src/identity/files.ts';
import { freePorts } from '../src/lab/free-ports.ts';
import { assert } from '../src/util/assert.ts';

export class NodeProcesses<Order extends Serializable, Answer> {
  readonly directory: string = mkdtempSync(join(tmpdir(), 'dwcp-bench-'));
  readonly #hosts = new Map<string, { child: ChildProcess; exited: Promise<unknown> }>();

  /** From `host-0` on. */
  get names(): readonly string[] {
    return [...this.#hosts.keys()];
  }

  async start(program: URL, count: number, args: readonly string[] = []): Promise<void> {
    const authority = await createAuthority();
    const all = (await freePorts(count)).map((port, at) => ({
      id: `host-${at}`,
      host: '127.0.0.1',
      port,
    }));
    const identities = await Promise.all(all.map(({ id }) => issueNodeIdentity(authority, id)));
    for (const [at, { id, ...listen }] of all.entries()) {
      const identity = identities[at];
      assert(identity !== undefined, 'each host has a certificate');
      const options: StartNodeOptions = {
        id,
        listen,
        peers: all.filter((peer) => peer.id !== id),
        identity: saveNodeIdentity(join(this.directory, id), identity),
        dataDir: join(this.directory, id, 'data'),
        group: { voters: all.map((peer) => peer.id), electionMs: 2_000 },
        linkMode: 'datacenter',
      };
      const child = fork(program, [JSON.stringify(options), ...args], {
        stdio: ['ignore', 2, 2, 'ipc'],
        execArgv: [],
      });
      this.#hosts.set(id, { child, exited: once(child, 'exit') });
    }
    await Promise.all(all.map(({ id }) => this.ask(id, null)));
  }

  /** Without an order, waits for the host's next message. */
  async ask(name: string, order: Order | null): Promise<Answer> {
    const host = this.#hosts.get(name);
    assert(host !== undefined, `${name} was started`);
    if (order !== null) host.child.send(order);
    const answer = await Promise.race([once(host.child, 'message'), host.exited.then(() => null)]);
    assert(answer !== null, `${name} ended before it answered`);
    return answer[0] as Answer;
  }

  async stop(): Promise<void> {
    for (const { child, exited } of this.#hosts.values()) {
      child.kill('SIGKILL');
      await exited;
    }
    rmSync(this.directory, { recursive: true, force: true });
  }
}
