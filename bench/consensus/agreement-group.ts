/** A group of member processes, as a benchmark drives it. */
import { type ChildProcess, fork } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { freePorts } from '../../src/cli/demo/free-ports.ts';
import { createAuthority, issueNode } from '../../src/identity/authority.ts';
import { assert } from '../../src/util/assert.ts';
import type { Engine, MemberAnswer, MemberOrder } from './agreement-member.ts';

const PROGRAM = fileURLToPath(new URL('agreement-member.js', import.meta.url));
const APPLIED_WITHIN_MS = 60_000;

export interface Loaded {
  readonly operationsPerSec: number;
  readonly medianMs: number;
}

export interface Load {
  readonly operations: number;
  readonly inflight: number;
  readonly valueBytes: number;
}

export class AgreementGroup {
  readonly #members: ChildProcess[];
  /** Every member proposes one at its start. */
  #operations: number;
  #bytes: number;

  private constructor(members: ChildProcess[]) {
    this.#members = members;
    this.#operations = members.length;
    this.#bytes = members.length;
  }

  static async start(engine: Engine, folder: string, count: number): Promise<AgreementGroup> {
    const authority = await createAuthority();
    const ports = await freePorts(count);
    const names = Array.from({ length: count }, (_, at) => `member-${at}`);
    const addresses = names.map((id, at) => {
      return { id, address: { host: '127.0.0.1', port: ports[at] ?? 0 } };
    });
    const group = new AgreementGroup(names.map(() => fork(PROGRAM)));
    try {
      await Promise.all(
        addresses.map(async ({ id, address }, at) =>
          group.#ask(at, {
            type: 'start',
            engine,
            identity: await issueNode(authority, id),
            listen: address,
            peers: addresses.filter((peer) => peer.id !== id),
            dataDir: join(folder, id),
          }),
        ),
      );
      return group;
    } catch (error) {
      group.stop();
      throw error;
    }
  }

  /** Asked of the second member, which leads neither at first; then all that live must have run all of it. */
  async load({ operations, inflight, valueBytes }: Load): Promise<Loaded> {
    const loaded = await this.#ask(1, { type: 'load', operations, inflight, valueBytes });
    assert(loaded.type === 'loaded', 'a load is answered with its figures');
    this.#operations += operations;
    this.#bytes += operations * valueBytes;
    await Promise.all(this.#members.map((_, at) => this.#hasAll(at)));
    return { operationsPerSec: operations / loaded.seconds, medianMs: loaded.medianMs };
  }

  /** The last ones: they stay silent, as a faulty backup may. */
  kill(count: number): void {
    for (const member of this.#members.splice(this.#members.length - count)) member.kill('SIGKILL');
  }

  stop(): void {
    this.kill(this.#members.length);
  }

  async #hasAll(at: number): Promise<void> {
    const untilMs = performance.now() + APPLIED_WITHIN_MS;
    for (;;) {
      const counted = await this.#ask(at, { type: 'count' });
      assert(counted.type === 'counted', 'a count is answered with one');
      const { operations, bytes } = counted;
      if (operations === this.#operations && bytes === this.#bytes) return;
      assert(
        performance.now() < untilMs,
        `member ${at} ran ${operations} operations, asked were ${this.#operations}`,
      );
      await delay(10);
    }
  }

  #ask(at: number, order: MemberOrder): Promise<MemberAnswer> {
    const member = this.#members[at];
    assert(member !== undefined, `member ${at} lives`);
    return new Promise((resolve, reject) => {
      const died = (code: number | null): void => reject(new Error(`a member died (${code})`));
      member.once('exit', died);
      member.once('message', (answer: MemberAnswer) => {
        member.off('exit', died);
        resolve(answer);
      });
      member.send(order);
    });
  }
}
