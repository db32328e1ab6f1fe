/**
 * The power switches and service managers of a simulated cluster. Several causes may keep one host
 * down at a time, and it starts again when the last of them has ended.
 */
import type { SimAgents } from '../agents/agents.ts';
import { losePower } from '../agents/process-faults.ts';
import type { SimHost } from '../world/world.ts';

/** A service manager kills an agent that takes longer to shut down. */
const STOP_LIMIT_US = 5_000_000;
const STOP_POLL_US = 50_000;
const RESTART_US = 1_000_000;
const REBOOT_US = 15_000_000;

type Cause = 'lost' | 'killed' | 'crashed' | 'rebooting' | 'stopping' | 'stopped';

interface Outage {
  readonly host: SimHost;
  readonly cause: Cause;
  readonly end: () => void;
}

export class Machines {
  readonly #agents: SimAgents;
  readonly #shutDown: (host: SimHost) => () => boolean;
  readonly #outages = new Set<Outage>();

  /** `shutDown` asks a host's agent to end, and returns a function that tells whether it has. */
  constructor(agents: SimAgents, shutDown: (host: SimHost) => () => boolean) {
    this.#agents = agents;
    this.#shutDown = shutDown;
    const { world } = agents;
    world.faultHandlers.set('crash', (fault) => {
      if (fault.kind !== 'crash' || !world.hostAt(fault.host).up) return false;
      world.hostAt(fault.host).crash();
      return this.#begin(world.hostAt(fault.host), 'crashed').end;
    });
    world.faultHandlers.set('stop', (fault) => {
      if (fault.kind !== 'stop' || !world.hostAt(fault.host).up) return false;
      const { end } = this.#begin(world.hostAt(fault.host), 'stopped');
      this.stop(world.hostAt(fault.host), () => {});
      return end;
    });
    world.faultHandlers.set('host-loss', (fault) => {
      if (fault.kind === 'host-loss') this.#unplug(world.hostAt(fault.host), 'lost');
      return true;
    });
  }

  /** Starts the agent of a host that has come up, unless something still keeps it down. */
  boot(host: SimHost): void {
    if (!this.#isKeptDown(host)) this.#agents.boot(host);
    else if (host.up) host.crash();
  }

  /** The hosts that are down for one of these causes. */
  down(...causes: readonly Cause[]): readonly SimHost[] {
    const hosts = [...this.#outages].flatMap(({ host, cause }) =>
      causes.includes(cause) ? [host] : [],
    );
    return [...new Set(hosts)];
  }

  /** Brings back the hosts that are down for `cause`, or only `host`. */
  end(cause: Cause, host?: SimHost): void {
    for (const outage of [...this.#outages]) {
      if (outage.cause === cause && (host ?? outage.host) === outage.host) outage.end();
    }
  }

  /** Shuts a host's agent down, and starts it again. */
  stop(host: SimHost, done: () => void): void {
    if (!host.up) return done();
    const { world } = host;
    const { end } = this.#begin(host, 'stopping');
    const { incarnation } = host;
    const hasEnded = this.#shutDown(host);
    const limitUs = world.nowUs + STOP_LIMIT_US;
    const poll = (): void => {
      if (host.incarnation === incarnation) {
        if (!hasEnded() && world.nowUs < limitUs) return this.#after(STOP_POLL_US, host, poll);
        host.crash('exit');
      }
      end();
      done();
    };
    this.#after(STOP_POLL_US, host, poll);
  }

  /** Starts an agent again that has ended with an error. */
  restart(host: SimHost): void {
    if (host.up) host.crash();
    this.#after(RESTART_US, host, this.#begin(host, 'rebooting').end);
  }

  kill(host: SimHost): void {
    this.#unplug(host, 'killed');
    losePower(this.#agents, host);
  }

  /** What a fencing command does. */
  powerCycle(host: SimHost): void {
    this.#after(REBOOT_US, host, this.#unplug(host, 'rebooting').end);
    losePower(this.#agents, host);
  }

  /** Ends a host's agent so that no peer is told. */
  #unplug(host: SimHost, cause: Cause): Outage {
    const { network } = host.world;
    network.cut([host.index], false, 1);
    const outage = this.#begin(host, cause, () => network.cut([host.index], false, -1));
    if (host.up) host.crash();
    return outage;
  }

  #begin(host: SimHost, cause: Cause, undo: () => void = () => {}): Outage {
    const end = (): void => {
      if (!this.#outages.delete(outage)) return;
      undo();
      if (host.up || this.#isKeptDown(host)) return;
      host.restart();
      this.#agents.boot(host);
    };
    const outage = { host, cause, end };
    this.#outages.add(outage);
    return outage;
  }

  #isKeptDown(host: SimHost): boolean {
    return [...this.#outages].some((outage) => outage.host === host);
  }

  #after(delayUs: number, { world, name }: SimHost, run: () => void): void {
    world.schedule(world.nowUs + delayUs, 'service manager', name, null, run);
  }
}
