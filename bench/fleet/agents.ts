/**
 * A cluster of real agents on this machine, three of them voters. They idle, and then migrate
 * memory guests at random.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { freemem } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost } from '../statistics.ts';
import { SELDOM, until } from '../until.ts';
import { MigratingGuests } from './migrating-guests.ts';
import { measureReplacements } from './replacement.ts';

export interface AgentsPlan {
  readonly agents: number;
  readonly idleSeconds: number;
  readonly migrationSeconds: number;
  readonly onProgress: (line: string) => void;
}

const VOTERS = 3;
/** The memory budget for each agent, including its migrations. */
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
  // Agents and guests run in their own sessions, so Ctrl-C does not reach them.
  const interrupt = (): void => void cluster.stop().then(() => process.exit(1));
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  try {
    const group = new AgentGroup(cluster, plan);
    await group.gather();
    const limit = count < plan.agents ? 'free memory' : 'the setting';
    const size = sideResult(`real agents in one group, limited by ${limit}`, 'agents', true, [
      count,
    ]);
    return [size, ...(await group.idle()), ...(await group.measureMigrations())];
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
    await until(async () => (await first.status()).group.leader !== null, 'a leader', SELDOM);
    const address = { host: '127.0.0.1', port: (await first.status()).controlPort };
    for (const node of this.#nodes.slice(VOTERS)) {
      await this.#client(node).joinGroup(address);
      this.#plan.onProgress(`${node} joined`);
    }
    for (const node of this.#nodes) {
      await until(
        async () => {
          const members = await this.#client(node).groupMembers();
          const well = members.filter(
            ({ health, connected, record }) => health === 'alive' && connected !== false && record,
          );
          return well.length === this.#nodes.length;
        },
        `${node} has all hosts alive, with their records`,
        SELDOM,
      );
    }
  }

  /**
   * Waits half of the time for the links opened by the joins to close, and measures the second
   * half.
   */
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

  /** Measures migrations, and then kills and replaces the initial voters. */
  async measureMigrations(): Promise<readonly BenchResult[]> {
    const { migrationSeconds, onProgress } = this.#plan;
    const client = (node: string): AdminClient => this.#client(node);
    const guests = new MigratingGuests(this.#nodes, client, onProgress);
    await guests.startOn('host-0');
    const endMs = performance.now() + migrationSeconds * 1000;
    const { timesMs, failures } = await guests.migrateWhile(() => performance.now() < endMs);
    const name = `${timesMs.length} moves of 4 MiB in ${migrationSeconds} s, each VM found once and intact after each`;
    const migrations = {
      ...sideResult(name, 'ms', false, timesMs),
      targets: [atMost('failed moves', 0, failures)],
    };
    onProgress('killing and replacing the voters');
    return [migrations, await measureReplacements(this.#cluster, client, guests)];
  }

  #client(node: string): AdminClient {
    const client = this.#cluster.clients.get(node);
    assert(client !== undefined, `${node} was started`);
    return client;
  }
}

/**
 * The CPU time of all threads, from schedstat, because an idle agent may use less than one clock
 * tick.
 */
export function cpuSecondsOf(pid: number): number {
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
