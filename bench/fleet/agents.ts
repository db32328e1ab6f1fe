/** Real agents in one group on this machine: three vote, the others join. They idle, then move memory guests at random. */
import { randomInt } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { freemem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { type DemoCluster, startDemoCluster } from '../../src/cli/demo/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost } from '../statistics.ts';
import { until } from './until.ts';

export interface AgentsPlan {
  readonly agents: number;
  readonly idleSeconds: number;
  readonly moveSeconds: number;
  readonly onProgress: (line: string) => void;
}

const VOTERS = 3;
const GUESTS = ['vm1', 'vm2', 'vm3'];
const GUEST = { memoryBytes: 4 * 2 ** 20, dirtyBytesPerSec: 2 ** 18 };
/** Set aside for each agent, with room for its moves. */
const AGENT_BYTES = 200 * 2 ** 20;

export async function measureAgents(plan: AgentsPlan): Promise<readonly BenchResult[]> {
  const count = Math.max(VOTERS + 1, Math.min(plan.agents, Math.floor(freemem() / AGENT_BYTES)));
  const nodes = Array.from({ length: count }, (_, at) => `host-${at}`);
  const joining = nodes.slice(VOTERS);
  plan.onProgress(`starting ${count} agents`);
  const cluster = await startDemoCluster({
    nodes,
    joining,
    // All agents share the processors of one machine.
    settingsOf: (_, node) => ({ group: { join: joining.includes(node), electionMs: 2_000 } }),
  });
  // Agents and guests run in sessions of their own, which no Ctrl-C reaches.
  const interrupt = (): void => void cluster.stop().then(() => process.exit(1));
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  try {
    const group = new AgentGroup(cluster, plan);
    await group.gather();
    const limit = count < plan.agents ? 'free memory' : 'the setting';
    const size = sideResult(`real agents in one group, limited by ${limit}`, 'agents', true, [
      count,
    ]);
    return [size, ...(await group.idle()), await group.move()];
  } finally {
    process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
    await cluster.stop();
  }
}

class AgentGroup {
  readonly #cluster: DemoCluster;
  readonly #plan: AgentsPlan;
  readonly #nodes: readonly string[];

  constructor(cluster: DemoCluster, plan: AgentsPlan) {
    this.#cluster = cluster;
    this.#plan = plan;
    this.#nodes = [...cluster.clients.keys()];
  }

  async gather(): Promise<void> {
    const first = this.#client('host-0');
    await until('a leader', async () => (await first.status()).group.leader !== null);
    const address = { host: '127.0.0.1', port: (await first.status()).controlPort };
    for (const node of this.#nodes.slice(VOTERS)) {
      await this.#client(node).joinGroup(address);
      this.#plan.onProgress(`${node} joined`);
    }
    for (const node of this.#nodes) {
      await until(`${node} has all hosts alive, with their records`, async () => {
        const members = await this.#client(node).groupMembers();
        const well = members.filter(
          ({ health, connected, record }) => health === 'alive' && connected !== false && record,
        );
        return well.length === this.#nodes.length;
      });
    }
  }

  /** The first half of the time lets the links of the joins close. The second half is measured. */
  async idle(): Promise<readonly BenchResult[]> {
    const seconds = this.#plan.idleSeconds / 2;
    const pids = this.#nodes.map((node) => this.#cluster.pid(node));
    this.#plan.onProgress(`idle for ${2 * seconds} s`);
    await sleep(seconds * 1000);
    const before = pids.map(cpuSecondsOf);
    await sleep(seconds * 1000);
    const percents = pids.map(
      (pid, at) => (100 * (cpuSecondsOf(pid) - (before[at] ?? 0))) / seconds,
    );
    const statuses = await Promise.all(this.#nodes.map((node) => this.#client(node).status()));
    const links = statuses.map(({ peers }) => peers.filter(({ connected }) => connected).length);
    return [
      sideResult('idle agent: resident set', 'bytes', false, pids.map(residentBytesOf)),
      sideResult('idle agent: processor', '% of a core', false, percents),
      sideResult('idle agent with a vote: links', 'links', false, links.slice(0, VOTERS)),
      sideResult('idle agent without a vote: links', 'links', false, links.slice(VOTERS)),
    ];
  }

  async move(): Promise<BenchResult> {
    const endMs = performance.now() + this.#plan.moveSeconds * 1000;
    const timesMs: number[] = [];
    let failures = 0;
    const wander = async (vm: string): Promise<void> => {
      let from = 'host-0';
      await this.#client(from).startGuest('memory', vm, GUEST);
      do {
        const to =
          this.#nodes.filter((node) => node !== from)[randomInt(this.#nodes.length - 1)] ?? '';
        const startedMs = performance.now();
        try {
          const { verified } = await this.#client(from).migrate(vm, { to }, () => {});
          assert(verified === true, `the memory of ${vm} is the same on ${to}`);
          timesMs.push(performance.now() - startedMs);
          this.#plan.onProgress(`${vm} moved from ${from} to ${to}`);
        } catch (error) {
          if (!(error instanceof DwcpError)) throw error;
          failures += 1;
          this.#plan.onProgress(`${vm} did not move from ${from} to ${to}: ${error.message}`);
        }
        from = await this.#onlyHostOf(vm);
      } while (performance.now() < endMs);
    };
    await Promise.all(GUESTS.map(wander));
    const name = `${timesMs.length} moves of 4 MiB in ${this.#plan.moveSeconds} s, each VM found once and intact after each`;
    return {
      ...sideResult(name, 'ms', false, timesMs),
      targets: [atMost('failed moves', 0, failures)],
    };
  }

  /** Asks every agent. A VM that runs twice, or nowhere, ends the benchmark. */
  async #onlyHostOf(vm: string): Promise<string> {
    let host = '';
    await until(`${vm} runs on one host`, async () => {
      const lists = await Promise.all(
        this.#nodes.map(async (node) =>
          (await this.#client(node).guests()).map((guest) => ({ ...guest, node })),
        ),
      );
      const copies = lists.flat().filter(({ name }) => name === vm);
      const settled = copies.filter(
        ({ state, migrationId }) => state === 'running' && migrationId === null,
      );
      assert(settled.length <= 1, `${vm} runs on ${settled.map(({ node }) => node).join(' and ')}`);
      assert(
        copies.every(({ workload }) => workload?.invariantHeld !== false),
        `${vm} is intact`,
      );
      host = settled[0]?.node ?? '';
      return settled.length === 1 && copies.length === 1;
    });
    return host;
  }

  #client(node: string): AdminClient {
    const client = this.#cluster.clients.get(node);
    assert(client !== undefined, `${node} was started`);
    return client;
  }
}

/** Of all threads, in the scheduler's nanoseconds: an idle agent may stay below one tick. */
function cpuSecondsOf(pid: number): number {
  const nanoseconds = readdirSync(`/proc/${pid}/task`).map((thread) => {
    try {
      return Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10);
    } catch {
      return 0; // The thread has ended meanwhile.
    }
  });
  return nanoseconds.reduce((sum, each) => sum + each, 0) / 1e9;
}

function residentBytesOf(pid: number): number {
  return 1024 * Number(/VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]);
}
