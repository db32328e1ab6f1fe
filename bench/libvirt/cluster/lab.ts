/**
 * A cluster of stock Debian hosts on this machine. It needs root. The hosts and their files go with
 * this process, even if it is killed.
 */
import { mkdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { AgentStatus } from '../../../src/agent/admin/status-wire.ts';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import { withCleanUp } from '../../../src/lab/interruption.ts';
import { until } from '../../until.ts';
import { type AgentConnection, configureAgent, connectAgent, type Settings } from './agent.ts';
import { buildDomain, type DomainPlan, serialFile, serialOutput } from './domains.ts';
import { FENCING_COMMAND, serveFencing } from './fencing.ts';
import { EXCHANGE, LabHost, SHARED } from './host.ts';
import { type Network, type NetworkKind, startNetwork } from './network.ts';
import { fakeNfsMount, linkCheckout, provision } from './provision.ts';
import {
  CHECKOUT_MOUNTS,
  debianPackage,
  type Mount,
  type Release,
  rootFileSystem,
} from './software.ts';
import { createWorkspace, DIRECTORY } from './workspace.ts';

export interface LabOptions {
  /** Default: a, b and c. */
  readonly hosts?: readonly string[];
  /** Default: 13. Debian 12's QEMU can corrupt a busy guest that migrates without KVM. */
  readonly release?: Release;
  /** Default: package, the checkout's .deb. `checkout` mounts this copy of dwcp instead. */
  readonly dwcp?: 'package' | 'checkout' | 'none';
  /** Further Debian packages for every host. */
  readonly packages?: readonly string[];
  /** Further directories of this machine that every host sees. */
  readonly mounts?: readonly Mount[];
  /** False leaves it to `startAgents`. */
  readonly agents?: boolean;
  /** Leaves the election timeout as `dwcp init` sets it, although the hosts share a few cores. */
  readonly hasDefaultElection?: boolean;
  /** Merged into each agent's configuration. */
  readonly settings?: Settings;
  /** The same, where they differ between hosts. */
  readonly settingsOf?: (name: string) => Settings;
  /** Settings of qemu.conf, for a test of a host that is not stock. */
  readonly qemuConf?: Settings;
  /** The hosts that boot Debian's kernel in QEMU, and so have AppArmor. They are slow. */
  readonly emulated?: readonly string[];
  /**
   * Whether libvirt takes the shared storage for NFS; default true. Otherwise it also takes an image
   * back after a migration, and `virsh migrate` calls the storage unsafe.
   */
  readonly nfs?: boolean;
  /** Keeps the hosts' own files on disk and not in memory, as a benchmark must. */
  readonly onDisk?: boolean;
  /** Default: switch. */
  readonly network?: NetworkKind;
  /** Makes `start` reject after its current step. */
  readonly signal?: AbortSignal;
}

const TICK_BYTES = 'tick 00000000\n'.length;

export async function withLibvirtCluster<T>(
  options: LabOptions,
  work: (lab: LibvirtCluster) => Promise<T>,
): Promise<T> {
  const lab = new LibvirtCluster(options);
  return await withCleanUp(
    () => lab.stop(),
    async () => work(await lab.start()),
  );
}

export class LibvirtCluster {
  /** Shared storage, which is a libvirt storage pool on each host. */
  readonly shared: string = SHARED;
  readonly fencingCommand: readonly string[] = FENCING_COMMAND;
  readonly hosts: LabHost[] = [];
  readonly #names: readonly string[];
  readonly #options: LabOptions;
  readonly #agents = new Map<string, AgentConnection>();
  readonly #cleanUps: (() => unknown)[] = [];
  #network: Network | null = null;
  #stopping: Promise<void> | null = null;

  constructor(options: LabOptions = {}) {
    this.#options = options;
    this.#names = options.hosts ?? ['a', 'b', 'c'];
  }

  async start(): Promise<this> {
    const { dwcp = 'package', agents = true, qemuConf, emulated = [] } = this.#options;
    const booting = this.#createHosts().then(() => all(this.hosts, (host) => host.powerOn()));
    const deb = dwcp === 'package' ? debianPackage() : null;
    await all([booting, deb], (step) => step);
    this.#options.signal?.throwIfAborted();
    await all(this.hosts, async (host) => {
      await host.virsh(
        `pool-define-as shared dir --target ${SHARED}; pool-autostart shared; pool-start shared`,
      );
      if (qemuConf !== undefined) await host.configureQemu(qemuConf);
      // libvirt probes QEMU at its first use, for seconds. A real host has done that long ago.
      await host.virsh('domcapabilities');
      if (deb !== null) await host.install(await deb);
      if (emulated.includes(host.name)) await host.emulate();
    });
    if (agents && dwcp !== 'none') await this.startAgents();
    return this;
  }

  stop(): Promise<void> {
    this.#stopping ??= (async () => {
      for (const cleanUp of this.#cleanUps.reverse()) await cleanUp();
    })();
    return this.#stopping;
  }

  host(name: string): LabHost {
    return requirePresent(
      this.hosts.find((host) => host.name === name),
      `host ${name}`,
    );
  }

  get network(): Network {
    return requirePresent(this.#network, 'network');
  }

  /** Available once `settled` has seen that host. */
  client(name: string): AdminClient {
    return requirePresent(this.#agents.get(name), `agent ${name}`).client;
  }

  dwcp(name: string, ...args: readonly string[]): Promise<string> {
    return this.host(name).run('dwcp', ...args);
  }

  /** Runs `dwcp init` on the first of these hosts and `dwcp join` on the others. */
  async startAgents(names: readonly string[] = this.#names): Promise<void> {
    const { network = 'switch', emulated = [], settings, settingsOf } = this.#options;
    const [first = '', ...others] = names;
    // Only on a switch does each host have its ports to itself.
    const listen = ({ address, number }: LabHost): string[] =>
      network === 'switch' ? [] : ['--listen', `${address}:${7000 + 10 * number}`];
    // All hosts share a few cores, and a busy leader must not look dead.
    const electionMs = emulated.length > 0 ? '10000' : '3000';
    const election = this.#options.hasDefaultElection ? [] : ['--election-ms', electionMs];
    const init = ['init', ...others, ...election, ...listen(this.host(first)), '--json'];
    for (const { host, token } of JSON.parse(await this.dwcp(first, ...init)).tokens) {
      this.#options.signal?.throwIfAborted();
      await this.dwcp(host, 'join', token, ...listen(this.host(host)));
    }
    await this.settled(names);
    if (settings === undefined && settingsOf === undefined) return;
    await all(names, (name) =>
      configureAgent(this.host(name), { ...settings, ...settingsOf?.(name) }),
    );
    await this.settled(names);
  }

  /** Merges the settings into the configuration of these hosts, and restarts their agents. */
  async configure(settings: Settings, names: readonly string[] = this.#names): Promise<void> {
    await all(names, (name) => configureAgent(this.host(name), settings));
    await this.settled(names);
  }

  /**
   * Waits until the agents of these hosts are ready and linked to each other, follow one leader, and
   * have applied all that is committed. Call it after whatever starts or stops an agent.
   */
  async settled(names: readonly string[] = this.#names): Promise<void> {
    // A link to a leader that has lost its power looks alive for a while.
    const isOn = (name: string | null): boolean => name !== null && this.host(name).isOn;
    let obstacle: string | null = null;
    const isSettled = async (): Promise<boolean> => {
      obstacle = await all(names, (name) => this.#status(name)).then(
        (agents) => obstacleOf(agents, isOn),
        String,
      );
      return obstacle === null;
    };
    await until(isSettled, 'the cluster', { everyMs: 200, withinMs: 300_000 }).catch((cause) => {
      throw new Error(`the cluster did not settle: ${obstacle}`, { cause });
    });
  }

  /** What the agent and libvirtd have last logged on each host that is on, to explain a failure. */
  async journals(): Promise<string> {
    const on = this.hosts.filter(({ isOn }) => isOn);
    const tails = await all(on, (host) =>
      host.sh('journalctl -u dwcp -u libvirtd | grep -v /dev/kvm | tail -n 25'),
    );
    return tails.join('\n\n');
  }

  /** The agent stays dead until `startAgent`. */
  killAgent(name: string): Promise<void> {
    return this.host(name).killService('dwcp');
  }

  /** Resolves once the agent answers. */
  async startAgent(name: string): Promise<void> {
    await this.host(name).run('systemctl', 'start', 'dwcp');
    const answers = () => this.#status(name).catch(() => null);
    await until(answers, `agent ${name} answers`, { everyMs: 100 });
  }

  powerOff(name: string): Promise<void> {
    return this.host(name).powerOff();
  }

  /** Boots the host, and waits until all hosts that are on have settled. */
  async powerOn(name: string): Promise<void> {
    await this.host(name).powerOn();
    await this.settled(this.#names.filter((each) => this.host(each).isOn));
  }

  /** Cuts the link between two hosts, or without `other`, all links of `name`. */
  cut(name: string, other?: string): Promise<void> {
    return this.#setCut(name, other, true);
  }

  heal(name: string, other?: string): Promise<void> {
    return this.#setCut(name, other, false);
  }

  /** Defines the domain with virsh, and returns the path of its XML on shared storage. */
  async define(name: string, plan: DomainPlan): Promise<string> {
    const [host, file] = [this.host(name), join(SHARED, `${plan.name}.xml`)];
    host.write(file, await buildDomain(host, SHARED, plan));
    await host.virsh('define', file);
    return file;
  }

  /** Defines and starts the domain with virsh, and resolves once its guest counts. */
  async launch(name: string, plan: DomainPlan): Promise<void> {
    await this.define(name, plan);
    await this.host(name).virsh('start', plan.name);
    await until(
      () => serialOutput(this.host(name), plan.name).includes('tick '),
      `${plan.name} boots`,
      { withinMs: 300_000 },
    );
  }

  /** Resolves once the guest has counted on at that host. Rejects if it ever found a fault. */
  async countsOn(name: string, domain: string, ticks = 10): Promise<void> {
    const file = serialFile(this.host(name), domain);
    const size = (): number => statSync(file, { throwIfNoEntry: false })?.size ?? 0;
    const wanted = size() + ticks * TICK_BYTES;
    await until(() => size() >= wanted, `${domain} counts on ${name}`);
    for (const host of this.hosts) {
      const bad = /BAD.*/.exec(serialOutput(host, domain));
      if (bad !== null) throw new Error(`${domain} printed on ${host.name}: ${bad[0]}`);
    }
  }

  /**
   * The ticks that the guest printed more than once, on all hosts together. Unless it was booted
   * again, there are some only if two copies ran, or if one went back in time.
   */
  repeatedTicks(domain: string): number[] {
    const all = this.hosts.flatMap((host) => [
      ...serialOutput(host, domain).matchAll(/tick ([0-9a-f]{8})\s/g),
    ]);
    const ticks = all
      .map(([, hex = '']) => Number.parseInt(hex, 16))
      .sort((one, other) => one - other);
    return ticks.filter((tick, at) => tick === ticks[at - 1]);
  }

  async #createHosts(): Promise<void> {
    const { release = 13, emulated = [], dwcp, nfs = true, onDisk } = this.#options;
    const workspace = createWorkspace();
    this.#cleanUps.push(workspace.remove);
    const network = await startNetwork(this.#options.network ?? 'switch');
    this.#network = network;
    this.#cleanUps.push(network.stop);
    const base = await rootFileSystem(release, emulated.length > 0, this.#options.packages);
    for (const path of [SHARED, EXCHANGE]) mkdirSync(path);
    const common = [SHARED, EXCHANGE].map((to): Mount => ({ from: to, to, mode: 'rw' }));
    const program = dwcp === 'checkout' ? CHECKOUT_MOUNTS : [];
    const mounts = [...common, ...program, ...(this.#options.mounts ?? [])];
    const disks = onDisk ? DIRECTORY : workspace.inMemory;
    for (const [index, name] of this.#names.entries()) {
      const [directory, cgroup] = [join(disks, name), join(workspace.cgroup, name)];
      const plan = { name, number: index + 1, base, directory, cgroup, mounts, network };
      this.hosts.push(new LabHost(plan));
    }
    for (const host of this.hosts) {
      provision(host, this.hosts);
      if (dwcp === 'checkout') linkCheckout(host);
      if (nfs) fakeNfsMount(host, SHARED);
      this.#cleanUps.push(() => host.powerOff());
    }
    const fencing = serveFencing(this.hosts);
    this.#cleanUps.push(() => fencing.close());
  }

  async #status(name: string): Promise<AgentStatus> {
    if (!this.#agents.has(name)) {
      const connection = await connectAgent(this.host(name));
      this.#agents.set(name, connection);
      this.#cleanUps.push(connection.close);
    }
    return await this.client(name).status();
  }

  async #setCut(name: string, other: string | undefined, isCut: boolean): Promise<void> {
    const others =
      other === undefined ? this.hosts.filter((host) => host.name !== name) : [this.host(other)];
    for (const { number } of others)
      await this.network.setCut(this.host(name).number, number, isCut);
  }
}

/** Why these agents have not settled, or null. */
function obstacleOf(
  agents: readonly AgentStatus[],
  isOn: (name: string | null) => boolean,
): string | null {
  const committed = Math.max(1, ...agents.map(({ group }) => group.commitIndex));
  for (const { node, group, peers, health } of agents) {
    const reaches = (name: string | null): boolean =>
      name === node || peers.some((peer) => peer.id === name && peer.connected && peer.streams > 0);
    const unlinked = agents.find((other) => !reaches(other.node));
    if (unlinked !== undefined) return `${node} has no link to ${unlinked.node}`;
    if (!health?.isReady) return `${node} is not ready: ${health?.problems.join('; ')}`;
    if (!isOn(group.leader) || !reaches(group.leader) || group.leader !== agents[0]?.group.leader)
      return `${node} follows ${group.leader}`;
    if (group.voters.length < 3 && agents.length >= 3) return `the voters are ${group.voters}`;
    if (group.appliedIndex < committed) return `${node} has not applied entry ${committed}`;
  }
  return null;
}

/** Like `Promise.all`, but after a failure it waits for the rest, so that a clean-up comes last. */
async function all<T, R>(items: readonly T[], work: (item: T) => R): Promise<Awaited<R>[]> {
  const running = items.map(work);
  await Promise.allSettled(running);
  return await Promise.all(running);
}

function requirePresent<T>(value: T | null | undefined, what: string): T {
  if (value === null || value === undefined) throw new Error(`the lab has no ${what}`);
  return value;
}
