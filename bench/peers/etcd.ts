/**
 * etcd 3.4, the baseline of the consensus benchmarks: three processes on this machine that store
 * their data on the same disk as ours. Its timing is set as close to ours as possible: with an
 * election timeout of 300 ms, etcd picks a value from 300 to 600. etcd's traffic is plain TCP, and
 * ours is TLS.
 */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { freePorts } from '../../src/lab/free-ports.ts';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { KvClient } from '../consensus/kv/client.ts';
import { allKeys, keyOf, operationOf } from '../consensus/kv/load.ts';
import { until } from '../until.ts';

const MEMBERS = 3;
const OFTEN = { withinMs: 30_000, everyMs: 10 };
const TIMING = ['--heartbeat-interval', '50', '--election-timeout', '300'];

export class EtcdGroup {
  readonly #etcd = findEtcd();
  readonly name: string = `etcd ${this.#etcd.version}, ${MEMBERS} processes, ${TIMING.join(' ')}`;
  #processes: readonly ChildProcess[] = [];
  #clients: readonly KvClient[] = [];

  async start(directory: string): Promise<void> {
    const ports = await freePorts(2 * MEMBERS);
    const members = Array.from({ length: MEMBERS }, (_, index) => ({
      name: `etcd-${index}`,
      peer: `http://127.0.0.1:${ports[2 * index]}`,
      client: `127.0.0.1:${ports[2 * index + 1]}`,
    }));
    const cluster = members.map(({ name, peer }) => `${name}=${peer}`).join(',');
    mkdirSync(directory, { recursive: true });
    this.#processes = members.map(({ name, peer, client }) =>
      spawn(
        this.#etcd.binary,
        [
          ...['--name', name, '--data-dir', join(directory, name), ...TIMING],
          ...['--listen-peer-urls', peer, '--initial-advertise-peer-urls', peer],
          ...['--listen-client-urls', `http://${client}`],
          ...['--advertise-client-urls', `http://${client}`],
          ...['--initial-cluster', cluster, '--initial-cluster-state', 'new'],
          ...['--logger', 'zap', '--log-level', 'error', '--max-request-bytes', '10485760'],
        ],
        { stdio: ['ignore', 'ignore', 2] },
      ),
    );
    this.#clients = members.map(({ client }) => new KvClient(client));
    await this.leaderAddress();
  }

  /** The leader's address, which gives a client the shortest path. */
  leaderAddress(): Promise<string> {
    const findLeader = async (): Promise<string | undefined> => {
      const leads = await Promise.all(
        this.#clients.map((each) => each.isLeader().catch(() => false)),
      );
      return this.#clients[leads.indexOf(true)]?.address;
    };
    return until(findLeader, 'a leader of etcd', OFTEN);
  }

  /** Waits until all members have applied the same number of Puts, and returns that number. */
  revision(): Promise<number> {
    const agreed = async (): Promise<number | undefined> => {
      const answers = await Promise.all(this.#clients.map((each) => each.range(keyOf(0), true)));
      const [first, ...others] = answers.map(({ header }) => header.revision);
      return others.every((other) => other === first) ? first : undefined;
    };
    return until(agreed, 'all members of etcd have one revision', OFTEN);
  }

  /** Checks that every key on every member holds a value that some operation wrote. */
  async checkValues(): Promise<void> {
    for (const client of this.#clients) {
      for (const key of allKeys()) {
        for (const { value } of (await client.range(key, true)).kvs) {
          assert(operationOf(value, value.length) !== null, `${key} of etcd is not what was put`);
        }
      }
    }
  }

  stop(): void {
    for (const client of this.#clients) client.close();
    for (const process of this.#processes) process.kill('SIGKILL');
  }
}

function findEtcd(): { readonly binary: string; readonly version: string } {
  try {
    const script = join(checkout, 'scripts/etcd.mjs');
    const text = execFileSync(process.execPath, [script], { encoding: 'utf8', timeout: 300_000 });
    return JSON.parse(text) as { binary: string; version: string };
  } catch (cause) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'the consensus benches compare with etcd', {
      hint: 'Name an etcd 3.4 in DWCP_ETCD; Debian has it in etcd-server.',
      cause,
    });
  }
}
