/**
 * Hosts that do not share interfaces, ports or local files, as real hosts do not. Agents on loopback
 * share all three, which hides whatever a migration forgets to bring along.
 *
 * Importing this module moves the test into a network of its own: see `hosts/switch.ts`. The hosts
 * have the addresses 10.77.0.1 and up, and the test has 10.77.0.254. Guests may use .100 to .199.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { chmodSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { DemoCluster, DemoClusterOptions } from '../../src/lab/cluster.ts';
import { startCluster } from './cluster.ts';
import { Host, makeOpenDirectory } from './hosts/host.ts';

export interface HostsOptions {
  /** Default: a, b and c. */
  readonly nodes?: readonly string[];
  /** The MTU of all cables and bridges. Default: 1500. */
  readonly mtu?: number;
}

export interface SeparateHosts {
  /** A directory that all hosts and the test see. */
  readonly shared: string;
  /** A directory with other content on each host. The test reaches it through `Host.file`. */
  readonly local: string;
  host(name: string): Host;
  /** Powers all hosts off, and removes their files. */
  stop(): Promise<void>;
}

export type SeparateCluster = DemoCluster & SeparateHosts;
export type SeparateClusterOptions = HostsOptions & Omit<DemoClusterOptions, 'hosts' | 'prefix'>;

const NODES = ['a', 'b', 'c'];
const numbersInUse = new Set<number>();

/** Starts hosts without agents. */
export async function startHosts(options: HostsOptions = {}): Promise<SeparateHosts> {
  const { nodes = NODES, mtu = 1500 } = options;
  const directory = mkdtempSync(join(tmpdir(), 'hosts-'));
  chmodSync(directory, 0o755);
  const shared = makeOpenDirectory(join(directory, 'shared'));
  const local = makeOpenDirectory(join(directory, 'local'));
  const numbers = nodes.map(takeNumber);
  const hosts = nodes.map((name, index) => {
    const files = join(directory, `local-${name}`);
    return new Host({ name, number: numbers[index] ?? 0, mtu, local, files });
  });
  const host = (name: string): Host =>
    hosts.find((each) => each.name === name) ?? assert.fail(`there is no host ${name}`);
  const stop = async (): Promise<void> => {
    await Promise.all(hosts.map((each) => each.powerOff()));
    for (const number of numbers.splice(0)) numbersInUse.delete(number);
    rmSync(directory, { recursive: true, force: true });
  };
  await orStop(powerOn(hosts), stop);
  return { shared, local, host, stop };
}

/**
 * Starts an agent on each of several hosts, and resolves once the cluster is ready. No host sees the
 * data directory of another. After `powerOff` and `powerOn`, `restart` starts a host's agent again.
 * `more` returns further options, for settings that name the directories of the hosts.
 */
export async function startSeparateCluster(
  options: SeparateClusterOptions = {},
  more: (hosts: SeparateHosts) => Omit<SeparateClusterOptions, keyof HostsOptions> = () => ({}),
): Promise<SeparateCluster> {
  const { nodes = NODES } = options;
  const hosts = await startHosts(options);
  const { environment, ...given } = { ...options, ...more(hosts) };
  const starting = startCluster({
    ...given,
    hosts: Object.fromEntries(nodes.map((name) => [name, hosts.host(name).address])),
    prefix: (name) => hosts.host(name).prefix,
    // This is called before each start of an agent, so also after a power cut.
    environment: (directory, name) => {
      const others = nodes.filter((other) => other !== name);
      hide(hosts.host(name), directory, others);
      return environment?.(directory, name) ?? {};
    },
  });
  const cluster = await orStop(starting, hosts.stop);
  return { ...cluster, ...hosts, stop: () => cluster.stop().finally(hosts.stop) };
}

/** Covers the data directories of `others` with empty ones. */
function hide(host: Host, directory: string, others: readonly string[]): void {
  const paths = others.map((other) => join(directory, other, 'data'));
  for (const path of paths) mkdirSync(path, { recursive: true, mode: 0o700 });
  const script = 'for path; do mountpoint -q "$path" || mount -t tmpfs -o ro hidden "$path"; done';
  const [program = '', ...args] = [...host.prefix, 'sh', '-ec', script, 'sh', ...paths];
  execFileSync(program, args);
}

async function powerOn(hosts: readonly Host[]): Promise<void> {
  for (const host of hosts) await host.powerOn();
}

async function orStop<T>(starting: Promise<T>, stop: () => Promise<void>): Promise<T> {
  try {
    return await starting;
  } catch (error) {
    await stop();
    throw error;
  }
}

function takeNumber(): number {
  let number = 1;
  while (numbersInUse.has(number)) number += 1;
  numbersInUse.add(number);
  return number;
}
