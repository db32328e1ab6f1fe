/** A host of the lab: a libvirtd and a relay in namespaces of their own. Both end with the lab. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import type { RelayCounters } from '../../src/actors/relay/relayed-connection.ts';
import { checkout } from '../harness.ts';
import { until } from '../until.ts';

const run = promisify(execFile);
const RELAY_PORT = 7100;
const PORTS_PER_HOST = 4;

export interface HostPlan {
  readonly name: string;
  /** 1 or 2: decides the host's loopback address and its ports. */
  readonly number: number;
  readonly address: string;
  readonly folder: string;
  readonly certFile: string;
  readonly enterNetwork: readonly string[];
}

export interface RelayLine extends Partial<RelayCounters> {
  readonly msg: string;
  readonly reason?: string | null;
}

export class LibvirtHost {
  readonly plan: HostPlan;
  /** The endpoints of this host's QEMUs, which the peer's relay forwards: two unix sockets, and ports of `loopback`. */
  readonly sockets: { readonly ram: string; readonly nbd: string };
  readonly loopback: string;
  readonly firstPort: number;
  readonly lastPort: number;
  /** The lines that the relay has logged since its start. */
  relayLog: RelayLine[] = [];
  readonly #daemon: ChildProcess;
  #relay: ChildProcess | null = null;

  constructor(plan: HostPlan) {
    const { name, number, folder, address } = plan;
    this.plan = plan;
    this.sockets = { ram: `/run/${name}.ram`, nbd: `/run/${name}.nbd` };
    this.loopback = `127.0.1.${number}`;
    // Above the ports that the kernel gives to outgoing connections.
    this.firstPort = 61_000 + number * PORTS_PER_HOST;
    this.lastPort = this.firstPort + PORTS_PER_HOST - 1;
    mkdirSync(folder, { recursive: true });
    const script = join(checkout, 'bench/libvirt/host.sh');
    const [command = '', ...args] = [
      ...[...plan.enterNetwork, 'unshare', '-m', '-u', 'sh', script],
      ...[name, folder, address, this.loopback, `${this.firstPort}`, `${this.lastPort}`],
    ];
    this.#daemon = spawn(command, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  }

  /**
   * Must resolve before any command is run, or the command would reach the machine's own libvirtd.
   */
  async ready(): Promise<void> {
    let isApart = false;
    this.#daemon.stdout?.once('data', () => {
      isApart = true;
    });
    await until(
      async () => {
        if (this.#daemon.exitCode !== null)
          throw new Error('libvirtd ended; "npm run test:libvirt" installs it');
        return isApart && (await this.virsh('list').catch(() => null)) !== null;
      },
      `libvirtd on ${this.plan.name} answers`,
      { withinMs: 300_000 },
    );
  }

  /** Runs a command on this host. Resolves with its output, or rejects with its error output. */
  async run(...args: readonly string[]): Promise<string> {
    return (await run('nsenter', this.#inside(args))).stdout.trim();
  }

  virsh(...args: readonly string[]): Promise<string> {
    return this.run('virsh', '--keepalive-interval', '0', '-c', 'qemu:///system', ...args);
  }

  /** Resolves once the relay has a link to the peer's relay. */
  async startRelay(peer: LibvirtHost, options: readonly string[] = []): Promise<void> {
    const args = [
      ...[...DWCP, 'relay', '--identity', this.plan.certFile, ...options],
      ...['--listen', `${this.plan.address}:${RELAY_PORT}`],
      ...['--peer', `${peer.plan.name}=${peer.plan.address}:${RELAY_PORT}`],
      ...this.#places().flatMap((place) => ['--accept', place]),
      ...peer.#places().flatMap((place) => ['--forward', `${place}=${peer.plan.name}`]),
      // A long timeout, so that a busy machine is not mistaken for an unreachable peer.
      ...['--handshake-timeout', '30'],
    ];
    const relay = spawn('nsenter', this.#inside(args), { stdio: ['ignore', 'ignore', 'pipe'] });
    const log: RelayLine[] = [];
    createInterface(relay.stderr).on('line', (line) => {
      log.push(/^\{.*\}$/.test(line) ? (JSON.parse(line) as RelayLine) : { msg: line });
    });
    [this.#relay, this.relayLog] = [relay, log];
    await this.linked();
  }

  async linked(): Promise<void> {
    await until(
      () => {
        if (this.#relay?.exitCode !== null)
          throw new Error(`the relay ended: ${JSON.stringify(this.relayLog)}`);
        return (
          this.relayLog.findLast(({ msg }) => /^a link is (up|down)/.test(msg))?.msg ===
          'a link is up'
        );
      },
      `the relay on ${this.plan.name} has a link`,
      { withinMs: 300_000 },
    );
  }

  async killRelay(): Promise<void> {
    if (this.#relay?.kill('SIGKILL')) await once(this.#relay, 'exit');
  }

  #places(): string[] {
    return [
      this.sockets.ram,
      this.sockets.nbd,
      `${this.loopback}:${this.firstPort}-${this.lastPort}`,
    ];
  }

  #inside(args: readonly string[]): string[] {
    return ['-t', `${this.#daemon.pid}`, '-m', '-n', '-u', ...args];
  }
}

export const DWCP: readonly string[] = [
  'env',
  'DWCP_NO_SETUP=1',
  process.execPath,
  join(checkout, 'bin/dwcp.js'),
];
