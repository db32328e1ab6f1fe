/** Runs cases of the conformance suite on three simulated nodes. */
import { isGate } from '../../util/gate.ts';
import '../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterRun } from '../../../sim/embedder/cluster-run.ts';
import { clusterScenario } from '../../../sim/embedder/scenario.ts';
import { calmPlan } from '../../../sim/world/fault-plan.ts';
import { inOwnTask } from '../../../sim/world/promises.ts';
import { simulate } from '../../../sim/world/simulate.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import {
  type EmbedderCase,
  HOSTS,
  type Host,
  type TestCluster,
} from '../../conformance/embedder/cluster.ts';
import { until } from '../../util/until.ts';

/** A seed that is a multiple of four also freezes every message. */
const SEEDS = isGate ? [4] : [1, 4];
/** A case has longer than `until` waits, so that `until` gets to report its own time-out. */
const TIMING = { setUpUs: 1, chaosUs: 1, progressUs: 300_000_000 };

export function runOnSimulatedNodes(cases: readonly EmbedderCase[]): void {
  for (const each of cases) {
    test(`simulated nodes: ${each.name}`, async () => {
      for (const seed of SEEDS) await runCase(each, seed);
    });
  }
}

/** The case runs as the condition `settled`, on the observer's clock, which no crash ends. */
async function runCase({ actors, hostOptions, run }: EmbedderCase, seed: number): Promise<void> {
  let cluster: SimulatedCluster;
  const errors: unknown[] = [];
  const scenario = clusterScenario({
    hosts: HOSTS.length,
    actors: (host) => actors?.(host as Host),
    hostOptions,
    tolerateExceptions: true,
    timing: TIMING,
    agent: () => {},
    onRun: (started) => {
      cluster = new SimulatedCluster(started);
    },
    settled: async () => {
      try {
        for (const host of HOSTS) await cluster.untilLinked(host);
        await run(cluster);
      } catch (error) {
        errors.push(error);
      }
      return true;
    },
  });
  const { violation } = await inOwnTask(() => simulate(scenario, { seed, plan: calmPlan }));
  if (errors.length > 0) throw errors[0];
  assert.equal(violation, null);
}

export class SimulatedCluster implements TestCluster {
  readonly #run: ClusterRun;
  readonly #isolated: SimHost[] = [];

  constructor(run: ClusterRun) {
    this.#run = run;
  }

  node(host: Host): DwcpNode {
    return this.#run.node(this.#host(host)) ?? assert.fail(`${host} is stopped`);
  }

  stop(host: Host): Promise<void> {
    return this.node(host).stop();
  }

  async start(name: Host): Promise<void> {
    const host = this.#host(name);
    host.crash();
    host.restart();
    this.#run.agents.boot(host);
    const node = await until(() => this.#run.node(host));
    await node.ready();
  }

  killVm(name: Host): void {
    const host = this.#host(name);
    const fault = {
      kind: 'guest-kill',
      host: host.index,
      atUs: host.world.nowUs,
      forUs: 0,
    } as const;
    assert.ok(host.world.faultHandlers.get(fault.kind)?.(fault));
  }

  isolate(name: Host): void {
    const { world, tcp } = this.#run.agents;
    const host = this.#host(name);
    this.#isolated.push(host);
    world.network.cut([host.index], false, 1);
    for (const peer of world.hosts) if (peer !== host) tcp.reset(host, peer, [host, peer]);
  }

  heal(): void {
    for (const { world, index } of this.#isolated.splice(0)) world.network.cut([index], false, -1);
  }

  async untilLinked(host: Host): Promise<void> {
    const node = this.node(host);
    const isLinked = () => node.peers().every(({ connected, streams }) => connected && streams > 0);
    await until(isLinked, `${host} is linked`);
  }

  #host(name: Host): SimHost {
    return this.#run.agents.world.hostNamed(name);
  }
}
