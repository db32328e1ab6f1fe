/** Each host's load, its free capacity, and the cost of that load. */
import { assert } from '../../util/assert.ts';
import type { PlacementModel, PlacementModelHost, PlacementModelVm } from './problem.ts';

export class HostLoads {
  readonly #placementModel: PlacementModel;
  readonly #resourceCount: number;
  /**
   * Resource use by host and resource. `#loadByHostResource` counts the VMs now placed on a host.
   * `#loadIncludingDepartingVms` also counts VMs that are migrating away, whose memory stays
   * occupied until the migrations end.
   */
  readonly #loadByHostResource: Float64Array;
  readonly #loadIncludingDepartingVms: Float64Array;
  readonly #costByHost: Float64Array;
  #totalCost = 0;
  /** The number of (host, resource) pairs that are overcommitted. */
  #overcommittedResourceCount = 0;

  constructor(problem: PlacementModel) {
    const { hosts, resources, vms } = problem;
    this.#placementModel = problem;
    this.#resourceCount = resources.length;
    this.#loadByHostResource = new Float64Array(hosts.length * resources.length);
    for (const { host, needs } of vms) {
      for (const [resource, need] of needs.entries()) {
        const at = this.#indexOf(host, resource);
        this.#loadByHostResource[at] = (this.#loadByHostResource[at] as number) + need;
      }
    }
    this.#loadIncludingDepartingVms = this.#loadByHostResource.slice();
    this.#costByHost = Float64Array.from(hosts, (_, host) => this.#costOf(host));
    for (const host of hosts.keys()) {
      this.#totalCost += this.#costByHost[host] as number;
      for (const resource of resources.keys())
        this.#overcommittedResourceCount += this.#isOvercommitted(host, resource);
    }
  }

  get cost(): number {
    return this.#totalCost;
  }

  get overcommittedResourceCount(): number {
    return this.#overcommittedResourceCount;
  }

  load(host: number, resource: number): number {
    return this.#loadByHostResource[this.#indexOf(host, resource)] as number;
  }

  /** The capacity that is free for an arriving VM. */
  freeCapacity(host: number, resource: number): number {
    const capacity = this.#host(host).capacity[resource] as number;
    return capacity - (this.#loadIncludingDepartingVms[this.#indexOf(host, resource)] as number);
  }

  /**
   * Whether `host` has room for the VM. On its original host, a VM's transient resources (memory)
   * always fit, because they stay reserved there.
   */
  fits(vm: number, host: number): boolean {
    const { host: first, needs } = this.#vm(vm);
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const isAlreadyReservedOnHost = first === host && this.#occupiesBothHosts(resource);
      if (
        !isAlreadyReservedOnHost &&
        (needs[resource] as number) > this.freeCapacity(host, resource)
      )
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
      this.#loadByHostResource[at] = (this.#loadByHostResource[at] as number) + amount;
      // Some resources (memory) stay reserved on the VM's original host until all migrations end.
      if (first === host && this.#occupiesBothHosts(resource)) continue;
      this.#overcommittedResourceCount -= this.#isOvercommitted(host, resource);
      this.#loadIncludingDepartingVms[at] =
        (this.#loadIncludingDepartingVms[at] as number) + amount;
      this.#overcommittedResourceCount += this.#isOvercommitted(host, resource);
    }
    const cost = this.#costOf(host);
    this.#totalCost += cost - (this.#costByHost[host] as number);
    this.#costByHost[host] = cost;
  }

  #indexOf(host: number, resource: number): number {
    return host * this.#resourceCount + resource;
  }

  #occupiesBothHosts(resource: number): boolean {
    return this.#placementModel.resources[resource]?.isTransient === true;
  }

  #isOvercommitted(host: number, resource: number): 0 | 1 {
    return this.freeCapacity(host, resource) < 0 ? 1 : 0;
  }

  #costOf(host: number): number {
    const { resources, balances } = this.#placementModel;
    const { capacity, overloadThresholds } = this.#host(host);
    const first = this.#indexOf(host, 0);
    let cost = 0;
    for (let resource = 0; resource < this.#resourceCount; resource += 1) {
      const overload =
        (this.#loadByHostResource[first + resource] as number) -
        (overloadThresholds[resource] as number);
      if (overload > 0) cost += overload * (resources[resource]?.overloadWeight ?? 0);
    }
    for (const { against, of, target, weight } of balances) {
      const free =
        (capacity[against] as number) - (this.#loadByHostResource[first + against] as number);
      const freeCapacity =
        (capacity[of] as number) - (this.#loadByHostResource[first + of] as number);
      cost += Math.max(0, target * free - freeCapacity) * weight;
    }
    return cost;
  }

  #host(host: number): PlacementModelHost {
    const entry = this.#placementModel.hosts[host];
    assert(entry !== undefined, 'the host index is in range');
    return entry;
  }

  #vm(vm: number): PlacementModelVm {
    const entry = this.#placementModel.vms[vm];
    assert(entry !== undefined, 'the VM index is in range');
    return entry;
  }
}
