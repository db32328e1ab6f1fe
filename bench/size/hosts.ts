/** Two agents with default settings, and what a piece of work costs them. */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { connect } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { readTextOrEmpty } from '../../src/hypervisors/process/find.ts';
import { type DemoCluster, startDemoCluster } from '../../src/lab/cluster.ts';
import { freePort } from '../../src/lab/free-ports.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import type { QemuBinary } from '../../src/ports/vmm/host.ts';
import { assert } from '../../src/util/assert.ts';
import { clientOf, linked } from '../cluster.ts';
import type { BenchResult, Target } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost } from '../statistics.ts';
import type { LoopReport } from './watched-agent.ts';

/** Each figure is that of the agent for which it is higher. */
export interface AgentLoad extends LoopReport {
  /** Private memory and page tables. The VM's own memory, which an agent maps, does not count. */
  readonly agentBytes: number;
  readonly lockMs: number;
  readonly elections: number;
}

const NODES = ['a', 'b'] as const;
const AGENT = fileURLToPath(new URL('watched-agent.js', import.meta.url));
const SAMPLE_EVERY_MS = 50;
const TURN_MS_MAX = 50;

export class Hosts {
  readonly cluster: DemoCluster;
  readonly a: AdminClient;
  readonly b: AdminClient;
  readonly #metrics: ReadonlyMap<string, string>;

  private constructor(cluster: DemoCluster, metrics: ReadonlyMap<string, string>) {
    this.cluster = cluster;
    this.a = clientOf(cluster, 'a');
    this.b = clientOf(cluster, 'b');
    this.#metrics = metrics;
  }

  /** The hosts may overcommit memory, because the VMs are far larger than this machine. */
  static async run<T>(qemu: QemuBinary, work: (hosts: Hosts) => Promise<T>): Promise<T> {
    // The write-back of an earlier case would slow down this cluster's log.
    execFileSync('sync');
    const metrics = new Map<string, string>();
    for (const node of NODES) metrics.set(node, `127.0.0.1:${await freePort()}`);
    const cluster = await startDemoCluster({
      nodes: NODES,
      program: AGENT,
      // Otherwise the agent that stops last would warn of its lost quorum each time.
      settings: { qemu: { ...qemu }, memoryOvercommit: 100, log: { level: 'error' } },
      settingsOf: (_, node) => ({ metrics: { listen: metrics.get(node) } }),
      environment: (directory, node) => ({ DWCP_BENCH_SOCKET: socketOf(directory, node) }),
    });
    return await withCleanUp(cluster.stop, async () => {
      await linked(cluster);
      return await work(new Hosts(cluster, metrics));
    });
  }

  /** Starts to measure. The function that it returns ends that. */
  async watch(): Promise<() => Promise<AgentLoad>> {
    const [term, lockMs] = [await this.#term(), await this.#lockMs()];
    const sockets = NODES.map((node) => connect(socketOf(this.cluster.directory, node)));
    await Promise.all(sockets.map((socket) => once(socket, 'readable')));
    let agentBytes = 0;
    const sample = (): void => {
      agentBytes = Math.max(agentBytes, ...NODES.map((node) => ownBytes(this.cluster.pid(node))));
    };
    const timer = setInterval(sample, SAMPLE_EVERY_MS).unref();
    return async () => {
      clearInterval(timer);
      sample();
      for (const socket of sockets) socket.write('.');
      const texts = await Promise.all(sockets.map((socket) => text(socket)));
      const loops = texts.map((each) => JSON.parse(each) as LoopReport);
      return {
        agentBytes,
        longestTurnMs: Math.max(...loops.map((loop) => loop.longestTurnMs)),
        mainThreadMs: Math.max(...loops.map((loop) => loop.mainThreadMs)),
        lockMs: Math.max(...(await this.#lockMs()).map((ms, at) => ms - (lockMs[at] ?? 0))),
        elections: (await this.#term()) - term,
      };
    };
  }

  async #term(): Promise<number> {
    const statuses = await Promise.all([this.a.status(), this.b.status()]);
    return Math.max(...statuses.map(({ group }) => group.term));
  }

  #lockMs(): Promise<number[]> {
    return Promise.all(
      [...this.#metrics.values()].map(async (address) => {
        const metrics = await (await fetch(`http://${address}/metrics`)).text();
        const seconds = /^dwcp_engine_lock_seconds_total\S* (\S+)$/m.exec(metrics)?.[1];
        assert(seconds !== undefined, 'an agent reports the time under its lock');
        return 1000 * Number(seconds);
      }),
    );
  }
}

function socketOf(directory: string, node: string): string {
  return join(directory, `${node}.loop`);
}

function ownBytes(pid: number): number {
  const lines = [
    ...readTextOrEmpty(`/proc/${pid}/status`).matchAll(/^(?:RssAnon|VmPTE):\s+(\d+)/gm),
  ];
  return 1024 * lines.reduce((sum, [, kiB]) => sum + Number(kiB), 0);
}

/** Adds what holds for every case: in no run does an agent stall, or a leader change. */
export function withAgentLoad(
  result: BenchResult,
  strains: readonly AgentLoad[],
  ...more: readonly Target[]
): BenchResult {
  const turnsMs = strains.map(({ longestTurnMs }) => longestTurnMs);
  const elections = strains.reduce((sum, strain) => sum + strain.elections, 0);
  return {
    ...result,
    targets: [
      ...more,
      atMost('longest turn of an event loop, ms', TURN_MS_MAX, Math.max(...turnsMs)),
      atMost('elections', 0, elections),
    ],
    details: [
      ...(result.details ?? []),
      sideResult('longest turn of an event loop', 'ms', false, turnsMs),
      sideResult(
        "an agent's memory",
        'bytes',
        false,
        strains.map(({ agentBytes }) => agentBytes),
      ),
    ],
  };
}
