/**
 * Switches four real agents from Raft to PBFT and back, while a VM migrates continuously and an
 * agent is killed during each switch. The guest's heartbeats show whether it ever ran twice. The
 * seed decides which host requests the switch, which is killed, and when.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { type SeededRandomStream, seededRandomStream } from '../../src/util/seeded-stream.ts';
import { MemoryCensus } from '../integration/faults/memory-census.ts';
import { MemoryHeartbeatReader } from '../soak/heartbeat-reader.ts';
import { startCluster } from '../util/cluster.ts';
import { assertNoDifference } from '../util/no-difference.ts';
import { type UntilOptions, until } from '../util/until.ts';

const HOSTS = ['a', 'b', 'c', 'd'];
const VM = 'vm';
const KILL_WITHIN_MS = 400;
/** Like an operator, retry after any DwcpError unless it reports corrupted memory. */
const RETRY: UntilOptions = {
  everyMs: 100,
  retriesOn: (error) => error instanceof DwcpError && error.code !== 'ERR_DWCP_VERIFY_FAILED',
};

export interface RoundTrip {
  readonly seed: number;
  readonly migrationCount: number;
  readonly killed: readonly string[];
  /**
   * Null if the VM never ran twice and is now running intact on the host that all agents name as
   * its owner.
   */
  readonly fault: string | null;
}

export async function roundTrip(seed: number): Promise<RoundTrip> {
  const scratch = mkdtempSync(join(tmpdir(), 'dwcp-eras-'));
  const heartbeatReader = new MemoryHeartbeatReader(join(scratch, 'beats'));
  let cluster: DemoCluster | undefined;
  try {
    cluster = await startCluster({
      nodes: HOSTS,
      settings: { group: { electionMs: 500 }, log: { level: 'error' } },
      environment: () => ({ DWCP_GUEST_HEARTBEAT: join(scratch, 'beats') }),
    });
    const trip = new Trip(cluster, seed);
    const failure = await trip.run().then(() => null, String);
    const problem = heartbeatReader.judge.spans().length < 2 ? 'the witness heard no move' : null;
    return {
      seed,
      migrationCount: trip.migrationCount,
      killed: trip.killed,
      fault: heartbeatReader.judge.violation ?? failure ?? problem,
    };
  } finally {
    await cluster?.stop();
    heartbeatReader.close();
    rmSync(scratch, { recursive: true });
  }
}

class Trip {
  migrationCount = 0;
  readonly killed: string[] = [];
  readonly #cluster: DemoCluster;
  readonly #faults: SeededRandomStream;
  readonly #targets: SeededRandomStream;

  constructor(cluster: DemoCluster, seed: number) {
    this.#cluster = cluster;
    this.#faults = seededRandomStream(seed);
    this.#targets = seededRandomStream(~seed);
  }

  async run(): Promise<void> {
    const guest = { memoryBytes: 4 << 20, dirtyBytesPerSec: 1 << 20 };
    await until(() => this.#client('a').startGuest('memory', VM, guest), 'the VM starts', RETRY);
    for (const engine of ['pbft', 'raft'] as const) {
      let isChanged = false;
      const migration = until(
        async () => {
          const wasChanged = isChanged;
          return (await this.#migrate()) && wasChanged;
        },
        `the VM moves under ${engine}`,
        RETRY,
      );
      const changing = this.#change(engine).finally(() => {
        isChanged = true;
      });
      await Promise.all([changing, migration]);
    }
    await until(() => this.#isSettled(), 'the VM runs once, where all hosts say', RETRY);
  }

  /** Requests the switch on each host in turn, until all hosts run the engine. */
  async #change(engine: 'raft' | 'pbft'): Promise<void> {
    let turn = this.#faults.below(HOSTS.length);
    const asking = until(
      async () => {
        turn += 1;
        await this.#client(hostAt(turn)).changeGroup({ type: 'consensus', engine });
        const all = await Promise.all(HOSTS.map((host) => this.#client(host).status()));
        return all.every(({ group }) => group.consensus?.engine === engine);
      },
      `all hosts run ${engine}`,
      RETRY,
    );
    await Promise.all([asking, this.#kill()]);
  }

  async #kill(): Promise<void> {
    const victim = hostAt(this.#faults.below(HOSTS.length));
    await delay(this.#faults.below(KILL_WITHIN_MS));
    await this.#cluster.crash(victim);
    this.killed.push(victim);
    await this.#cluster.restart(victim);
  }

  async #migrate(): Promise<boolean> {
    const to = hostAt(this.#targets.below(HOSTS.length));
    const from = await this.#ownerFor(to);
    if (from === undefined || from === to) return false;
    assertNoDifference(await this.#client(from).migrate(VM, { to }, () => {}));
    this.migrationCount += 1;
    return true;
  }

  async #isSettled(): Promise<boolean> {
    const census = new MemoryCensus(this.#cluster.directory);
    const [guest, ...copies] = await census.take();
    if (guest?.state !== 'running' || copies.length > 0) return false;
    const owners = await Promise.all(HOSTS.map((host) => this.#ownerFor(host)));
    return (
      owners.every((owner) => owner === guest.node) &&
      (await census.account(guest))?.invariantHeld === true
    );
  }

  async #ownerFor(host: string): Promise<string | undefined> {
    return (await this.#client(host).status()).owners[0]?.owner;
  }

  #client(host: string): AdminClient {
    const client = this.#cluster.clients.get(host);
    assert(client !== undefined, `the cluster has ${host}`);
    return client;
  }
}

function hostAt(place: number): string {
  return HOSTS[place % HOSTS.length] ?? '';
}
