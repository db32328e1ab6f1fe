/**
 * Several libvirt hosts with an agent each, on this machine. It needs root. The hosts end with this
 * process, even if it is killed.
 */
import {
  chmodSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  statSync,
  watch,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { AdminClient } from '../../../src/agent/admin-client.ts';
import {
  type DemoCluster,
  type DemoClusterOptions,
  startDemoCluster,
} from '../../../src/cli/demo/cluster.ts';
import { cleanedUp } from '../../interruption.ts';
import { until } from '../../until.ts';
import { DWCP } from '../hosts.ts';
import { buildDomain, type DomainPlan, serialFile, serialOutput } from './domains.ts';
import { type Gateway, startGateway } from './gateway.ts';
import { LabHost } from './host.ts';
import { type Network, type NetworkKind, startNetwork } from './network.ts';
import { labTools } from './tools.ts';

type AgentOptions = Pick<
  DemoClusterOptions,
  'settings' | 'settingsOf' | 'program' | 'flags' | 'environment' | 'signal'
>;

export interface LabOptions extends AgentOptions {
  /** Default: a, b and c. */
  readonly hosts?: readonly string[];
  /** The hosts that run libvirtd. Default: all. */
  readonly libvirtOn?: readonly string[];
  /** False leaves it to `startAgents`. */
  readonly agents?: boolean;
  /** Default: switch. */
  readonly network?: NetworkKind;
  /** Settings of qemu.conf, such as `{ dynamic_ownership: 0 }`. */
  readonly qemuConf?: Readonly<Record<string, unknown>>;
  /** Further directories on shared storage, such as /var/lib/libvirt/qemu/nvram. */
  readonly alsoShared?: readonly string[];
}

const AGENT = / agent --json --config /;
const TICK_BYTES = 'tick 00000000\n'.length;

export async function withLibvirtCluster<T>(
  options: LabOptions,
  work: (lab: LibvirtCluster) => Promise<T>,
): Promise<T> {
  const lab = new LibvirtCluster(options);
  return await cleanedUp(
    () => lab.stop(),
    async () => work(await lab.start()),
  );
}

export class LibvirtCluster {
  /** Shared storage, at the same path on all hosts and for the lab. libvirt takes it for NFS. */
  readonly shared: string;
  /** For `fencing.command`: powers off the host, and exits once it is off. */
  readonly fencingCommand: readonly string[];
  readonly hosts: LabHost[] = [];
  readonly #options: LabOptions;
  readonly #directory: string;
  readonly #gateways = new Map<string, Gateway>();
  readonly #cleanUps: (() => unknown)[] = [];
  #network: Network | null = null;
  #agents: DemoCluster | null = null;

  constructor(options: LabOptions = {}) {
    this.#options = options;
    this.#directory = mkdtempSync(join(tmpdir(), 'dwcp-libvirt-'));
    chmodSync(this.#directory, 0o755);
    this.shared = this.#makeDirectory('shared');
    const requests = this.#makeDirectory('fencing');
    const script = 'touch "$0"; while [ -e "$0" ]; do sleep 0.05; done';
    this.fencingCommand = ['sh', '-c', script, `${requests}/@HOST@`];
    const watcher = watch(requests, (_, name) => {
      const request = join(requests, name ?? '');
      if (name === null || !existsSync(request)) return;
      void this.powerOff(name).then(() => rmSync(request, { force: true }));
    });
    this.#cleanUps.push(() => watcher.close());
  }

  async start(): Promise<this> {
    const {
      hosts = ['a', 'b', 'c'],
      alsoShared = [],
      qemuConf = {},
      agents = true,
    } = this.#options;
    const tools = await labTools();
    const network = await startNetwork(this.#options.network ?? 'switch');
    this.#network = network;
    const shared = new Map(alsoShared.map((path) => [path, this.#makeDirectory(`also${path}`)]));
    shared.set(this.shared, this.shared);
    for (const [index, name] of hosts.entries()) {
      const files = this.#makeDirectory(`hosts/${name}`);
      const host = new LabHost({
        name,
        number: index + 1,
        files,
        shared,
        qemuConf,
        network,
        tools,
      });
      this.hosts.push(host);
      await host.powerOn();
    }
    await Promise.all(this.hosts.map((host) => this.#startDaemon(host)));
    if (agents) await this.startAgents();
    return this;
  }

  async stop(): Promise<void> {
    for (const cleanUp of this.#cleanUps.splice(0)) cleanUp();
    for (const client of this.#agents?.clients.values() ?? []) client.close();
    await Promise.all(this.hosts.map((host) => host.powerOff()));
    await this.#agents?.stop();
    await this.#network?.stop();
    rmSync(this.#directory, { recursive: true, force: true, maxRetries: 3 });
  }

  host(name: string): LabHost {
    return present(
      this.hosts.find((host) => host.name === name),
      `host ${name}`,
    );
  }

  get network(): Network {
    return present(this.#network, 'network');
  }

  /** For helpers that take any cluster. Kill and start its agents through the lab. */
  get agents(): DemoCluster {
    return present(this.#agents, 'agents');
  }

  client(name: string): AdminClient {
    return present(this.agents.clients.get(name), `agent ${name}`);
  }

  /** Runs the command line on a host, against its agent. */
  dwcp(name: string, ...args: readonly string[]): Promise<string> {
    const config = join(this.agents.directory, `${name}.yaml`);
    return this.host(name).run(...DWCP, ...args, '--config', config);
  }

  /** Resolves once the cluster is `ready`. */
  async startAgents(): Promise<void> {
    const { hosts: _, settings = {}, settingsOf, ...options } = this.#options;
    this.#agents = await startDemoCluster({
      ...options,
      nodes: this.hosts.map(({ name }) => name),
      hosts: Object.fromEntries(this.hosts.map(({ name, address }) => [name, address])),
      prefix: (name) => this.host(name).prefix,
      settingsOf: (directory, name) => {
        // As on a real host, QEMU's user may reach the data directory.
        chmodSync(directory, 0o755);
        const libvirt = { allow: { paths: [this.shared] } };
        return { libvirt, ...settings, ...settingsOf?.(directory, name) };
      },
      reach: async (name, address) => {
        const gateway = await startGateway(this.host(name), address);
        this.#gateways.set(name, gateway);
        this.#cleanUps.push(gateway.close);
        return gateway.address;
      },
    });
    await this.ready();
  }

  /** Waits until the agents of these hosts are linked to each other and follow one leader. */
  async ready(names: readonly string[] = this.hosts.map(({ name }) => name)): Promise<void> {
    const isReady = async (): Promise<boolean> => {
      const all = await Promise.all(names.map((name) => this.client(name).status()));
      const leader = all[0]?.group.leader ?? '';
      return all.every(({ group, peers }) => {
        const linked = peers.filter(
          (peer) => names.includes(peer.id) && peer.connected && peer.streams > 0,
        );
        const follows = group.leader === leader && names.includes(leader) && group.appliedIndex > 0;
        return follows && linked.length === names.length - 1;
      });
    };
    await until(() => isReady().catch(() => false), 'the cluster is ready', { everyMs: 100 });
  }

  async killAgent(name: string): Promise<void> {
    await this.host(name).kill(AGENT);
    await this.agents.exited(name);
  }

  /** Resolves once the agent answers. */
  async startAgent(name: string): Promise<void> {
    await this.agents.restart(name);
    const answers = () =>
      this.client(name)
        .status()
        .catch(() => null);
    await until(answers, `agent ${name} answers`, { everyMs: 100 });
  }

  /** Cuts the link between two hosts, or without `other`, all links of `name`. */
  cut(name: string, other?: string): Promise<void> {
    return this.#setCut(name, other, true);
  }

  heal(name: string, other?: string): Promise<void> {
    return this.#setCut(name, other, false);
  }

  powerOff(name: string): Promise<void> {
    return this.host(name).powerOff();
  }

  /** Boots the host, then its libvirtd, then its agent. */
  async powerOn(name: string, { agent = true }: { readonly agent?: boolean } = {}): Promise<void> {
    await this.host(name).powerOn();
    await this.#startDaemon(this.host(name));
    await this.#gateways.get(name)?.open();
    if (agent && this.#agents !== null) await this.startAgent(name);
  }

  /** Defines the domain with virsh, and returns the path of its XML on shared storage. */
  async define(name: string, plan: DomainPlan): Promise<string> {
    const file = join(this.shared, `${plan.name}.xml`);
    writeFileSync(file, await buildDomain(this.host(name), this.shared, plan));
    await this.host(name).virsh('define', file);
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

  async #startDaemon(host: LabHost): Promise<void> {
    if (this.#options.libvirtOn?.includes(host.name) ?? true) await host.startDaemon();
  }

  async #setCut(name: string, other: string | undefined, isCut: boolean): Promise<void> {
    const others =
      other === undefined ? this.hosts.filter((host) => host.name !== name) : [this.host(other)];
    for (const { number } of others)
      await this.network.setCut(this.host(name).number, number, isCut);
  }

  #makeDirectory(path: string): string {
    mkdirSync(join(this.#directory, path), { recursive: true });
    return join(this.#directory, path);
  }
}

function present<T>(value: T | null | undefined, what: string): T {
  if (value === null || value === undefined) throw new Error(`the lab has no ${what}`);
  return value;
}
