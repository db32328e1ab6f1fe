/** Each host's load, its free capacity, and the cost of that load. */
import { assert } from '../../util/assert.ts';
import type { Problem, ProblemHost, ProblemVm } from './problem.ts';

export class HostLoads {
  readonly #problem: Problem;
  readonly #resourceCount: number;
  /**
   * Resource use by host and resource. `#load` counts the VMs now placed on a host. `#reservedLoad` also
   * counts VMs that are migrating away, whose memory stays occupied until the migrations end.
   */
  readonly #load: Float64Array;
  readonly #reservedLoad: Float64Array;
  readonly #costs: Float64Array;
  #cost = 0;
  /** The number of (host, resource) pairs that are overcommitted. */
  #overcommittedCount = 0;

  constructor(problem: Problem) {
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
    this.#costs = Float64Array.from(hosts, (_, host) => this.#costOf(host));
    for (const host of hosts.keys()) {
      this.#cost += this.#costs[host] as number;
      for (const resource of resources.keys())
        this.#overcommittedCount += this.#isOvercommitted(host, resource);
    }
  }

  get cost(): number {
    return this.#cost;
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
      const isHeld = first === host && this.#isTransient(resource);
      if (!isHeld && (needs[resource] as number) > this.freeCapacity(host, resource)) return false;
    }
    return true;
  }

  /** `by` is 1 when `vm` comes to a host, -1 when it leaves. */
  change(vm: number, host: number, by: 1 | -1): void {
    const { host: first, needs } = this.#vm(vm);
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const at = this.#indexOf(host, resource);
      const amount = by * (needs[resource] as number);
      this.#load[at] = (this.#load[at] as number) + amount;
      // Some resources (memory) stay reserved on the VM's original host until all migrations end.
      if (first === host && this.#isTransient(resource)) continue;
      this.#overcommittedCount -= this.#isOvercommitted(host, resource);
      this.#reservedLoad[at] = (this.#reservedLoad[at] as number) + amount;
      this.#overcommittedCount += this.#isOvercommitted(host, resource);
    }
    const cost = this.#costOf(host);
    this.#cost += cost - (this.#costs[host] as number);
    this.#costs[host] = cost;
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
    const { capacity, safety } = this.#host(host);
    const first = this.#indexOf(host, 0);
    let cost = 0;
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const above = (this.#load[first + resource] as number) - (safety[resource] as number);
      if (above > 0) cost += above * (resources[resource]?.loadWeight ?? 0);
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
