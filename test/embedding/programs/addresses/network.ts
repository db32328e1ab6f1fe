/** The host's routes, which outlive the agent. */
export interface Network {
  /** The VMs that have a route here. */
  routed(): string[];
  route(vm: string, address: string): Promise<void>;
  unroute(vm: string): void;
  /** Tells the site's router that this host serves the pool. Only one host may do so at a time. */
  announce(): void;
}
