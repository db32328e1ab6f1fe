/**
 * The processes of `bench state-sync`: an origin and its receivers, on loopback with encrypted
 * links.
 */
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { StartNodeOptions } from '../../src/api.ts';
import { freePorts } from '../../src/cli/demo/free-ports.ts';
import { createAuthority, issueNode } from '../../src/identity/authority.ts';
import { saveNode } from '../../src/identity/files.ts';
import { assert } from '../../src/util/assert.ts';
import type { StateAnswer, StateOrder } from './state-host.ts';

const ORIGIN = 'host-0';

export class StateGroup {
  readonly directory: string = mkdtempSync(join(tmpdir(), 'dwcp-state-'));
  readonly #hosts = new Map<string, { child: ChildProcess; exited: Promise<unknown> }>();

  async start(receivers: number): Promise<void> {
    const authority = await createAuthority();
    const all = (await freePorts(1 + receivers)).map((port, at) => ({
      id: `host-${at}`,
      host: '127.0.0.1',
      port,
    }));
    const identities = await Promise.all(all.map(({ id }) => issueNode(authority, id)));
    for (const [at, { id, ...listen }] of all.entries()) {
      const identity = identities[at];
      assert(identity !== undefined, 'each host has a certificate');
      const options: StartNodeOptions = {
        id,
        listen,
        peers: all.filter((peer) => peer.id !== id),
        identity: saveNode(join(this.directory, id), identity),
        dataDir: join(this.directory, id, 'data'),
        group: { voters: all.map((peer) => peer.id), electionMs: 2_000 },
        linkMode: 'datacenter',
      };
      const child = fork(new URL('./state-host.js', import.meta.url), [JSON.stringify(options)], {
        stdio: ['ignore', 2, 2, 'ipc'],
        execArgv: [],
      });
      this.#hosts.set(id, { child, exited: once(child, 'exit') });
    }
    await Promise.all(all.map(({ id }) => this.#ask(id, null)));
  }

  /**
   * Publishes new data to all receivers. Each host then reads it back, outside the measured time.
   */
  async publish(content: 'random' | 'text', sizeBytes: number): Promise<StateAnswer> {
    const names = [...this.#hosts.keys()];
    const sent = await this.#ask(ORIGIN, {
      type: 'publish',
      content,
      sizeBytes,
      to: names.slice(1),
    });
    for (const name of names) {
      const { digest } = await this.#ask(name, { type: 'take', origin: ORIGIN });
      assert(digest === sent.digest, `${name} holds other bytes than were published`);
    }
    return sent;
  }

  async stop(): Promise<void> {
    for (const { child, exited } of this.#hosts.values()) {
      child.kill('SIGKILL');
      await exited;
    }
    rmSync(this.directory, { recursive: true, force: true });
  }

  async #ask(name: string, order: StateOrder | null): Promise<StateAnswer> {
    const host = this.#hosts.get(name);
    assert(host !== undefined, `${name} was started`);
    if (order !== null) host.child.send(order);
    const answer = await Promise.race([once(host.child, 'message'), host.exited.then(() => null)]);
    assert(answer !== null, `${name} ended before it answered`);
    return answer[0] as StateAnswer;
  }
}
