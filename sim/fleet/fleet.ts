/**
 * Runs the product's membership and host-record state machines on many hosts, which join, leave,
 * crash and restart.
 */
import type { HostSigner } from '../../src/ports/group/host-signer.ts';
import { INCARNATIONS_PER_BOOT } from '../../src/protocols/membership/incarnation.ts';
import { Membership, PROBE_INTERVAL_US } from '../../src/protocols/membership/membership.ts';
import { GossipRings } from '../../src/protocols/membership/rings.ts';
import type {
  MembershipEffect,
  MembershipInput,
  MembershipMessage,
  MembershipTimer,
} from '../../src/protocols/membership/types.ts';
import type { SimEvent } from '../world/event-queue.ts';
import type { SimHost, World } from '../world/world.ts';
import { forge } from './forger.ts';
import { simHostSigner } from './host-signer.ts';
import { post } from './post.ts';
import { FleetRecords, type FleetRecordsOptions } from './records.ts';
import { FleetReplicas } from './replicas.ts';
import { FleetWatch } from './watch.ts';

export interface FleetOptions {
  /** Creates the membership state machine. Tests override it to plant a bug. */
  readonly make: (options: ConstructorParameters<typeof Membership>[0]) => Membership;
  readonly hostSignerOf: (host: string) => HostSigner;
  /** All hosts are in the group and stay there, and no host forges. */
  readonly isSteady: boolean;
  readonly onSend: (message: MembershipMessage) => void;
  /**
   * Larger fleets run without host records, because their total number grows with the square of the
   * size.
   */
  readonly recordHostsMax: number;
  readonly records: FleetRecordsOptions;
}

const DEFAULTS: FleetOptions = {
  make: (options) => new Membership(options),
  hostSignerOf: simHostSigner,
  isSteady: false,
  onSend: () => {},
  recordHostsMax: 100,
  records: { bodyOf: ({ incarnation }) => Uint8Array.of(incarnation), onSend: () => {} },
};

/** One in ten hosts is not in the group at first. */
const OUTSIDE_SHARE = 10;
/** One in four hosts that come back is another machine under the old name. */
const REPLACED_SHARE = 4;
const CHANGE_EVERY_US = [2_000_000, 20_000_000] as const;
/** The longest delay until a host learns of a log entry. */
const LOG_DELAY_MAX_US = 1_000_000;
/** How often the hosts' true state is sampled. */
const WATCH_EVERY_US = PROBE_INTERVAL_US / 4;

export class Fleet {
  readonly world: World;
  readonly watch: FleetWatch;
  readonly records: FleetRecords;
  readonly replicas: FleetReplicas = new FleetReplicas();
  readonly #options: FleetOptions;
  readonly #cores = new Map<string, Membership>();
  /** How often each host has started on its present disk. */
  readonly #boots = new Map<string, number>();
  /** The rings as the log has them now. */
  #rings: GossipRings;

  constructor(world: World, options: Partial<FleetOptions> = {}) {
    this.world = world;
    this.#options = { ...DEFAULTS, ...options };
    const { isSteady, records } = this.#options;
    this.records = new FleetRecords(records);
    const names = world.hosts.map(({ name }) => name);
    const inside = Math.max(2, names.length - Math.floor(names.length / OUTSIDE_SHARE));
    this.#rings = new GossipRings(isSteady ? names : names.slice(0, inside));
    this.watch = new FleetWatch(world, () => this.members);
    world.schedule(world.nowUs, 'watch', 'fleet', null, () => this.#poll());
    if (!isSteady) this.#changeLater();
  }

  get members(): ReadonlySet<string> {
    return this.#rings.hosts;
  }

  /** Null while it is down. */
  core(host: string): Membership | null {
    return this.#cores.get(host) ?? null;
  }

  boot(host: SimHost): void {
    const { name } = host;
    const bootCount = this.#nextBootCount(host);
    if (!this.#options.isSteady) this.replicas.boot(host);
    const hostSigner = this.#options.hostSignerOf(name);
    if (this.world.hosts.length <= this.#options.recordHostsMax)
      this.records.boot(host, hostSigner, bootCount);
    const core = this.#options.make({
      hostSigner,
      self: name,
      incarnation: (bootCount - 1) * INCARNATIONS_PER_BOOT,
      random: host.random('membership'),
    });
    this.#cores.set(name, core);
    const timers = new Map<MembershipTimer, SimEvent>();
    const step = (input: MembershipInput): void => {
      for (const effect of core.step(input)) {
        if (effect.type === 'changed') this.watch.changed(host, effect, input.type === 'received');
        else this.#perform(host, effect, timers, step);
      }
    };
    host.on<MembershipMessage>('membership', (message, from) => {
      this.watch.recordContact(host);
      step({ type: 'received', from, message, nowUs: host.clock.nowUs() });
    });
    const hostsAre = (rings: GossipRings): void => {
      this.records.step(host, { type: 'hosts', hosts: rings.hosts });
      step({ type: 'hosts', rings, nowUs: host.clock.nowUs() });
    };
    host.on<GossipRings>('log', hostsAre);
    hostsAre(this.#rings);
  }

  #nextBootCount(host: SimHost): number {
    const before = this.#boots.get(host.name) ?? 0;
    const isReplaced =
      before > 0 && !this.#options.isSteady && host.random('replaced').below(REPLACED_SHARE) === 0;
    this.world.sometimes('a host was replaced', isReplaced);
    const bootCount = isReplaced ? 1 : before + 1;
    this.#boots.set(host.name, bootCount);
    return bootCount;
  }

  #perform(
    host: SimHost,
    effect: Exclude<MembershipEffect, { type: 'changed' }>,
    timers: Map<MembershipTimer, SimEvent>,
    step: (input: MembershipInput) => void,
  ): void {
    switch (effect.type) {
      case 'send':
        this.#options.onSend(effect.message);
        this.watch.sent(host);
        return post(host, effect.to, 'membership', effect.message);
      case 'setTimer': {
        const { timer, atUs } = effect;
        const known = timers.get(timer);
        if (known !== undefined) known.cancelled = true;
        const delayUs = Math.max(0, atUs - host.clock.nowUs());
        const fired = host.after(delayUs, timer, () => {
          step({ type: 'timer', timer, nowUs: Math.max(atUs, host.clock.nowUs()) });
        });
        return void timers.set(timer, fired);
      }
      case 'neighbours':
        return this.records.step(host, { type: 'peers', peers: effect.hosts });
    }
  }

  /** True if all members are up and every member sees all others as alive. */
  isSettled(): boolean {
    const cores = [...this.members].map((name) => this.core(name));
    const [first] = cores;
    if (first === undefined || first === null) return false;
    if ([...this.members].some((name) => first.healthOf(name) !== 'alive')) return false;
    const isAgreed = cores.every(
      (core) => core !== null && core.suspectCount === 0 && core.digest === first.digest,
    );
    if (!isAgreed || this.records.cores.size === 0) return isAgreed;
    return this.records.areSpread([...this.members].map((name) => this.world.hostNamed(name)));
  }

  #poll(): void {
    const { world } = this;
    for (const { name, up } of world.hosts) {
      if (up) continue;
      this.#cores.delete(name);
      this.records.cores.delete(name);
    }
    this.watch.poll();
    world.schedule(world.nowUs + WATCH_EVERY_US, 'watch', 'fleet', null, () => this.#poll());
  }

  #changeLater(): void {
    const { world } = this;
    const random = world.random('fleet');
    world.schedule(world.nowUs + random.between(...CHANGE_EVERY_US), 'log', 'fleet', null, () => {
      this.#change();
      forge(world);
      this.#changeLater();
    });
  }

  /** Makes a host join or leave. Each host learns of it after its own random delay. */
  #change(): void {
    const { world, members } = this;
    const host = world.hostAt(world.random('fleet').below(world.hosts.length)).name;
    const left = [...members].filter((member) => member !== host);
    if (members.has(host) && left.length < 2) return;
    world.sometimes(members.has(host) ? 'a host left' : 'a host joined');
    if (!members.has(host)) this.watch.joined(host);
    this.#rings = new GossipRings(members.has(host) ? left : [...members, host]);
    for (const each of world.hosts) {
      if (!each.up) continue;
      each.after(world.random('fleet').below(LOG_DELAY_MAX_US), 'log', () => {
        each.receive('log', this.#rings, 'log');
      });
    }
  }
}
