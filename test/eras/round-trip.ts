/**
 * One seeded round trip of four real agents: Raft -> PBFT -> Raft, while a VM moves without a pause and an agent is killed
 * in each change. The guest's own beats tell whether it ever ran twice. The seed decides who asks, who dies and when.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { type DemoCluster, startDemoCluster } from '../../src/cli/demo/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { type SeededStream, seededStream } from '../../src/util/seeded-stream.ts';
import { MemoryCensus } from '../integration/faults/memory-census.ts';
import { MemoryWitness } from '../soak/witness.ts';
import { assertNoDifference } from '../util/no-difference.ts';

const HOSTS = ['a', 'b', 'c', 'd'];
const VM = 'vm';
const KILL_WITHIN_MS = 400;
const TIMEOUT_MS = 90_000;
const POLL_MS = 100;

export interface RoundTrip {
  readonly seed: number;
  readonly moves: number;
  readonly killed: readonly string[];
  /** Null where the VM never ran twice, and runs whole where all hosts say. */
  readonly fault: string | null;
}

export async function roundTrip(seed: number): Promise<RoundTrip> {
  const scratch = mkdtempSync(join(tmpdir(), 'dwcp-eras-'));
  const witness = new MemoryWitness(join(scratch, 'beats'));
  let cluster: DemoCluster | undefined;
  try {
    cluster = await startDemoCluster({
      nodes: HOSTS,
      settings: { group: { electionMs: 500 }, log: { level: 'error' } },
      environment: () => ({ DWCP_GUEST_HEARTBEAT: join(scratch, 'beats') }),
    });
    const trip = new Trip(cluster, seed);
    const failure = await trip.run().then(() => null, String);
    const unheard = witness.judge.spans().length < 2 ? 'the witness heard no move' : null;
    return {
      seed,
      moves: trip.moves,
      killed: trip.killed,
      fault: witness.judge.violation ?? failure ?? unheard,
    };
  } finally {
    await cluster?.stop();
    witness.close();
    rmSync(scratch, { recursive: true });
  }
}

class Trip {
  moves = 0;
  readonly killed: string[] = [];
  readonly #cluster: DemoCluster;
  readonly #faults: SeededStream;
  readonly #targets: SeededStream;

  constructor(cluster: DemoCluster, seed: number) {
    this.#cluster = cluster;
    this.#faults = seededStream(seed);
    this.#targets = seededStream(~seed);
  }

  async run(): Promise<void> {
    const guest = { memoryBytes: 4 << 20, dirtyBytesPerSec: 1 << 20 };
    await until('the VM starts', () => this.#client('a').startGuest('memory', VM, guest));
    for (const engine of ['pbft', 'raft'] as const) {
      let isChanged = false;
      const moving = until(`the VM moves under ${engine}`, async () => {
        const wasChanged = isChanged;
        return (await this.#move()) && wasChanged;
      });
      const changing = this.#change(engine).finally(() => {
        isChanged = true;
      });
      await Promise.all([changing, moving]);
    }
    await until('the VM runs once, where all hosts say', () => this.#isSettled());
  }

  /** The operators ask in turn until all hosts have the engine. */
  async #change(engine: 'raft' | 'pbft'): Promise<void> {
    let turn = this.#faults.below(HOSTS.length);
    const asking = until(`all hosts run ${engine}`, async () => {
      turn += 1;
      await this.#client(hostAt(turn)).changeGroup({ type: 'consensus', engine });
      const all = await Promise.all(HOSTS.map((host) => this.#client(host).status()));
      return all.every(({ group }) => group.consensus?.engine === engine);
    });
    await Promise.all([asking, this.#kill()]);
  }

  async #kill(): Promise<void> {
    const victim = hostAt(this.#faults.below(HOSTS.length));
    await delay(this.#faults.below(KILL_WITHIN_MS));
    await this.#cluster.crash(victim);
    this.killed.push(victim);
    await this.#cluster.restart(victim);
  }

  async #move(): Promise<boolean> {
    const to = hostAt(this.#targets.below(HOSTS.length));
    const from = await this.#ownerFor(to);
    if (from === undefined || from === to) return false;
    assertNoDifference(await this.#client(from).migrate(VM, { to }, () => {}));
    this.moves += 1;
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

/** A coded error is an operator's reason to try again, unless memory arrived wrong. */
async function until(what: string, attempt: () => Promise<unknown>): Promise<void> {
  let last = 'no error';
  for (
    const endMs = performance.now() + TIMEOUT_MS;
    performance.now() < endMs;
    await delay(POLL_MS)
  ) {
    try {
      if (await attempt()) return;
    } catch (error) {
      if (!(error instanceof DwcpError) || error.code === 'ERR_DWCP_VERIFY_FAILED') throw error;
      last = error.message;
    }
  }
  throw new Error(`never happened: ${what} (${last})`);
}
