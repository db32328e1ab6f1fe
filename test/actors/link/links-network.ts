/** The simulated network for link tests, with partitions, resets, a firewall, latency and load. */
import { calmPlan, type SimHost, World } from '../../../sim/index.ts';
import { LocalSockets } from '../../../sim/transport/bulk/local-socket.ts';
import { simBulk } from '../../../sim/transport/bulk.ts';
import { SimTcp } from '../../../sim/transport/tcp.ts';
import type { TcpEnd } from '../../../sim/transport/tcp-end.ts';
import type { BulkLink, BulkTransport } from '../../../src/ports/transport.ts';

export const CONTROL_PORT = 1;
const CLOSED_PORT = 9;

/** The capacity of one direction, whose sender is never idle. */
export interface Load {
  readonly laneBytesPerSec: number;
  readonly wireBytesPerSec: number;
}

export class LinksNetwork extends SimTcp {
  /** A congestion control algorithm that the simulated kernels do not support. */
  refusedCongestion: string | null = null;
  /** Simulates a firewall that allows control channels and refuses bulk streams. */
  blocksBulk = false;
  /** Whether probes arrive. Null: links cannot probe. */
  carriesProbes: boolean | null = null;
  /** Keyed by the sending host. */
  readonly loads: Map<string, Load> = new Map();

  constructor(hosts: readonly string[]) {
    super(new World({ seed: 1, plan: calmPlan, hosts, clients: [] }));
    this.latencyUs = 500;
  }

  set latencyUs(us: number) {
    const { network } = this.world;
    network.plan = { ...network.plan, latencyMinUs: us, latencyMaxUs: us };
  }

  override dial(...[host, address, connected]: Parameters<SimTcp['dial']>): () => void {
    const isBlocked = this.blocksBulk && address.port !== CONTROL_PORT;
    return super.dial(host, isBlocked ? { ...address, port: CLOSED_PORT } : address, connected);
  }

  /** Disconnects the host silently, like a pulled cable. */
  cut(host: string): void {
    this.world.network.cut([this.world.hostNamed(host).index], false, 1);
  }

  repair(host: string): void {
    this.world.network.cut([this.world.hostNamed(host).index], false, -1);
  }

  /** Resets the most recently opened connections at both ends. */
  resetNewest(count: number): void {
    for (const end of this.#openEnds().slice(-2 * count)) end.breakLocally('ECONNRESET');
  }

  connections(): number {
    return this.#openEnds().length / 2;
  }

  bulkOf(host: SimHost): BulkTransport {
    const rttUs = (): number => 2 * this.world.network.plan.latencyMinUs;
    const bulk = simBulk({ tcp: this, host, sockets: new LocalSockets(host), rttUs });
    return { ...bulk, openLink: (options) => this.#loaded(host, bulk.openLink(options)) };
  }

  #openEnds(): TcpEnd[] {
    const ends = [...this.ends];
    return ends.filter((end) => ends.some((other) => other !== end && other.id === end.id));
  }

  /**
   * Fakes the load by raising every stream's byte counter equally. Simulating gigabytes of real
   * chunks would take minutes.
   */
  #loaded(host: SimHost, link: BulkLink): BulkLink {
    const [lanes, facts, tune] = [
      link.lanes.bind(link),
      link.pathFacts.bind(link),
      link.tune.bind(link),
    ];
    const acked = new Map<number, number>();
    let [flowedUs, busyUs, idlePulls] = [this.world.nowUs, 0, 0];
    link.lanes = () => {
      const passedUs = this.world.nowUs - flowedUs;
      flowedUs += passedUs;
      const load = this.loads.get(host.name);
      if (load === undefined) idlePulls += 1;
      else busyUs += passedUs;
      const counted = lanes().lanes.map((lane, _, all) => {
        const share = load ? Math.min(load.laneBytesPerSec, load.wireBytesPerSec / all.length) : 0;
        const ackedBytes = (acked.get(lane.stream) ?? 0) + Math.round((share * passedUs) / 1e6);
        acked.set(lane.stream, ackedBytes);
        return { ...lane, ackedBytes };
      });
      return { idlePulls, lanes: counted };
    };
    link.pathFacts = (...given) => {
      const counted = link.lanes().lanes;
      const ackedBytes = counted.reduce((sum, lane) => sum + lane.ackedBytes, 0);
      return { ...facts(...given), ackedBytes, idlePulls, busyUs: busyUs * counted.length };
    };
    if (this.carriesProbes !== null) {
      link.probe = (bytes) => ({
        progress: () => ({ deliveredBytes: this.carriesProbes ? bytes : 0, rates: [] }),
        close: () => {},
      });
    }
    link.tune = (tuning) =>
      tuning.congestionControl === this.refusedCongestion ? 'ENOENT' : tune(tuning);
    return link;
  }
}
