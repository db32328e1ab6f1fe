/** Each host's load, its free capacity, and the cost of that load. */
import { assert } from '../../util/assert.ts';
import type { PlacementModel, ProblemHost, ProblemVm } from './problem.ts';

export class HostLoads {
  readonly #problem: PlacementModel;
  readonly #resourceCount: number;
  /**
   * Resource use by host and resource. `#load` counts the VMs now placed on a host. `#reservedLoad` also
   * counts VMs that are migrating away, whose memory stays occupied until the migrations end.
   */
  readonly #load: Float64Array;
  readonly #reservedLoad: Float64Array;
  readonly #costByHost: Float64Array;
  #totalCost = 0;
  /** The number of (host, resource) pairs that are overcommitted. */
  #overcommittedCount = 0;

  constructor(problem: PlacementModel) {
    const { hosts, resources, vms } = problem;
    this.#problem = problem;
    this.#resourceCount = resources.length;
    this.#load = new Float64Array(hosts.length * resources.length);
    for (const { host, needs } of vms) {
      for (const [resource, need] of needs.entries()) {
        const at = this.#indexOf(host, resource);
        this.#load[at] = (this.#load[at] as number) + need;
      }
    }
    this.#reservedLoad = this.#load.slice();
    this.#costByHost = Float64Array.from(hosts, (_, host) => this.#costOf(host));
    for (const host of hosts.keys()) {
      this.#totalCost += this.#costByHost[host] as number;
      for (const resource of resources.keys())
        this.#overcommittedCount += this.#isOvercommitted(host, resource);
    }
  }

  get cost(): number {
    return this.#totalCost;
  }

  get overcommittedCount(): number {
    return this.#overcommittedCount;
  }

  load(host: number, resource: number): number {
    return this.#load[this.#indexOf(host, resource)] as number;
  }

  /** The capacity that is free for an arriving VM. */
  freeCapacity(host: number, resource: number): number {
    const capacity = this.#host(host).capacity[resource] as number;
    return capacity - (this.#reservedLoad[this.#indexOf(host, resource)] as number);
  }

  /**
   * Whether `host` has room for the VM. On its original host, a VM's transient resources (memory)
   * always fit, because they stay reserved there.
   */
  fits(vm: number, host: number): boolean {
    const { host: first, needs } = this.#vm(vm);
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const staysReserved = first === host && this.#isTransient(resource);
      if (!staysReserved && (needs[resource] as number) > this.freeCapacity(host, resource))
        return false;
    }
    return true;
  }

  /** `delta` is 1 when `vm` comes to a host, -1 when it leaves. */
  change(vm: number, host: number, delta: 1 | -1): void {
    const { host: first, needs } = this.#vm(vm);
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const at = this.#indexOf(host, resource);
      const amount = delta * (needs[resource] as number);
      this.#load[at] = (this.#load[at] as number) + amount;
      // Some resources (memory) stay reserved on the VM's original host until all migrations end.
      if (first === host && this.#isTransient(resource)) continue;
      this.#overcommittedCount -= this.#isOvercommitted(host, resource);
      this.#reservedLoad[at] = (this.#reservedLoad[at] as number) + amount;
      this.#overcommittedCount += this.#isOvercommitted(host, resource);
    }
    const cost = this.#costOf(host);
    this.#totalCost += cost - (this.#costByHost[host] as number);
    this.#costByHost[host] = cost;
  }

  #indexOf(host: number, resource: number): number {
    return host * this.#resourceCount + resource;
  }

  #isTransient(resource: number): boolean {
    return this.#problem.resources[resource]?.isTransient === true;
  }

  #isOvercommitted(host: number, resource: number): 0 | 1 {
    return this.freeCapacity(host, resource) < 0 ? 1 : 0;
  }

  #costOf(host: number): number {
    const { resources, balances } = this.#problem;
    const { capacity, overloadThresholds } = this.#host(host);
    const first = this.#indexOf(host, 0);
    let cost = 0;
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const overload =
        (this.#load[first + resource] as number) - (overloadThresholds[resource] as number);
      if (overload > 0) cost += overload * (resources[resource]?.loadWeight ?? 0);
    }
    for (const { against, of, target, weight } of balances) {
      const free = (capacity[against] as number) - (this.#load[first + against] as number);
      const freeCapacity = (capacity[of] as number) - (this.#load[first + of] as number);
      cost += Math.max(0, target * free - freeCapacity) * weight;
    }
    return cost;
  }

  #host(host: number): ProblemHost {
    const entry = this.#problem.hosts[host];
    assert(entry !== undefined, 'the host index is in range');
    return entry;
  }

  #vm(vm: number): ProblemVm {
    const entry = this.#problem.vms[vm];
    assert(entry !== undefined, 'the VM index is in range');
    return entry;
  }
}
