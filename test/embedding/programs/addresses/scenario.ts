/** Gives each VM an address. It has what examples/service lacks: `eachVm`, an actor and fakes. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode, memoryGuest } from 'dwcp';
import type { ClusterScenario } from 'dwcp/sim';
import { defer, lastValueFrom, retry } from 'rxjs';
import { routeVms } from './agent.ts';
import { allocator, assignments } from './allocator.ts';
import type { Network } from './network.ts';

/** The kernels and the router of a site. */
export class Site {
  /** The address of each VM that was ever routed. */
  readonly addresses: Map<string, string> = new Map();
  readonly #routes = new Map<string, Set<string>>();
  readonly #announcers: string[] = [];

  routesOf(host: string): Set<string> {
    if (!this.#routes.has(host)) this.#routes.set(host, new Set());
    return this.#routes.get(host) as Set<string>;
  }

  networkOf(host: string): Network {
    return {
      routed: () => [...this.routesOf(host)],
      route: async (vm, address) => {
        assert.equal(this.addresses.get(vm) ?? address, address, `${vm} changed its address`);
        this.addresses.set(vm, address);
        this.routesOf(host).add(vm);
      },
      unroute: (vm) => void this.routesOf(host).delete(vm),
      announce: () => {
        const [a, b, c, d] = this.#announcers.slice(-4);
        assert(a !== c || b !== d || a === b, 'two controllers announce in turn');
        this.#announcers.push(host);
      },
    };
  }
}

/** The source of a migration lists its VM for a moment after the destination has taken over. */
function running(node: DwcpNode): string[] {
  const owned = new Set(
    node
      .owners()
      .filter(({ owner }) => owner === node.id)
      .map(({ vm }) => vm),
  );
  return node
    .guests()
    .filter(({ name, state }) => state === 'running' && owned.has(name))
    .map(({ name }) => name);
}

const anyOf = <T>(items: readonly T[]): T | undefined =>
  items[Math.floor(Math.random() * items.length)];

const start = (node: DwcpNode, name: string) =>
  node.adopt(memoryGuest({ name, memoryBytes: 2 ** 22 }));

/** Under faults, any call may fail. */
async function succeeds(call: Promise<unknown>): Promise<boolean> {
  try {
    await call;
    return true;
  } catch (error) {
    if (error instanceof DwcpError) return false;
    throw error;
  }
}

export const scenario: ClusterScenario<Site> = {
  hosts: 3,
  setUp: () => new Site(),
  actors: (host, site) => [allocator(site.networkOf(host))],
  agent: (node, { fakes }) => routeVms(node, fakes.networkOf(node.id)),
  // Starts VMs and migrates them, all through the faults.
  async operator(cluster) {
    for (let step = 0; !cluster.signal.aborted; step += 1) {
      const [node, to] = [anyOf(cluster.nodes()), anyOf(cluster.nodes())];
      const vm = node && anyOf(running(node));
      if (vm && to && Math.random() < 0.5) void succeeds(node.migrate(vm, { to: to.id }).done);
      else if (node && step < 30) void succeeds(start(node, `vm${step}`));
      await sleep(step < 30 ? 200 : 5000);
    }
    // An allocator that refused every VM would break no other rule.
    let attempt = 0;
    const last = defer(() => start(anyOf(cluster.nodes()) as DwcpNode, `last${attempt++}`));
    await lastValueFrom(last.pipe(retry({ count: 20, delay: 1000 })));
  },
  invariant(nodes, site) {
    assert.equal(
      new Set(site.addresses.values()).size,
      site.addresses.size,
      'two VMs have one address',
    );
    for (const node of nodes) {
      for (const vm of running(node)) assert(site.routesOf(node.id).has(vm), `${vm} has no route`);
    }
  },
  survivesHostLoss: true,
  async settled(nodes, site) {
    const vms = (await assignments(nodes[0] as DwcpNode).list()).map(({ value }) => value);
    assert.equal(new Set(vms).size, vms.length, 'a VM has two addresses');
    for (const node of nodes) {
      const left = [...site.routesOf(node.id)].filter(
        (vm) =>
          !node.owners().some((it) => it.vm === vm && [it.owner, it.movingTo].includes(node.id)),
      );
      assert.deepEqual(left, [], `${node.id} routes VMs that it does not have`);
    }
    return true;
  },
};
