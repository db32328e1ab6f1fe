/**
 * Runs agents and a Linux VM on this machine, in one directory. Shared by `three-hosts.mjs` and
 * `fleet.mjs`.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { buildLinuxGuest } from '../scripts/guests/linux.mjs';
import { findQemu } from '../scripts/qemu.mjs';

export const dwcp = fileURLToPath(new URL('../bin/dwcp.js', import.meta.url));

export class Playground {
  folder;
  #port;
  #hosts;
  #joining;
  #agents = new Map();
  #qemu = findQemu();

  /**
   * `hosts` bootstrap the cluster, and `joining` join it later. Each host uses three ports, counted
   * from `port`.
   */
  constructor({ folder, port, hosts: initialVoters, joining = [] }) {
    const hosts = [...initialVoters, ...joining];
    this.folder = resolve(folder);
    this.#port = port;
    this.#hosts = hosts;
    this.#joining = joining;
    if (existsSync(this.folder)) {
      throw new Error(`${this.folder} exists; name another directory, or remove it`);
    }
    mkdirSync(this.folder);
    const keys = join(this.folder, 'keys');
    execFileSync(dwcp, ['keys', 'init', '--dir', keys]);
    for (const host of hosts) execFileSync(dwcp, ['keys', 'issue', host, '--dir', keys]);
    for (const host of hosts) {
      writeFileSync(this.configOf(host), JSON.stringify(this.#configuration(host)));
    }
  }

  get qmp() {
    return join(this.folder, 'vm1.qmp');
  }

  get serial() {
    return join(this.folder, 'vm1.serial');
  }

  configOf(host) {
    return join(this.folder, `${host}.yaml`);
  }

  /**
   * The address on which `host` listens: service 0 is for peers, 1 for the admin API, 2 for
   * metrics.
   */
  addressOf(host, service = 0) {
    return `127.0.0.1:${this.#port + 3 * this.#hosts.indexOf(host) + service}`;
  }

  /** The agent's configuration. It is written as JSON, which is valid YAML. */
  #configuration(host) {
    const keys = join(this.folder, 'keys');
    const joins = this.#joining.includes(host);
    const peers = joins ? [] : this.#hosts.filter((peer) => !this.#joining.includes(peer));
    return {
      id: host,
      listen: this.addressOf(host),
      admin: { listen: this.addressOf(host, 1) },
      metrics: { listen: this.addressOf(host, 2) },
      peers: peers
        .filter((peer) => peer !== host)
        .map((id) => ({ id, address: this.addressOf(id) })),
      group: { join: joins },
      // The hosts share this machine's memory, so without a limit they would all look empty to a
      // plan.
      placement: { memoryBytes: '1GiB' },
      dataDir: join(this.folder, host),
      identity: {
        certFile: join(keys, host, `${host}.pem`),
        keyFile: join(keys, host, `${host}.key.pem`),
        caFile: join(keys, host, 'ca.pem'),
        crlFile: join(keys, 'crl.pem'),
      },
      qemu: { binary: this.#qemu.binary, args: this.#qemu.args, env: this.#qemu.env },
      log: { level: 'warn' },
    };
  }

  /**
   * Starts the agents. Returns false if one of them exited before it was ready; it has then printed
   * why.
   */
  async start(hosts) {
    const ready = hosts.map((host) => {
      const agent = spawn(dwcp, ['agent', '--config', this.configOf(host)], {
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      const ended = once(agent, 'exit');
      this.#agents.set(host, { agent, ended });
      return Promise.race([once(agent.stdout, 'data'), ended]);
    });
    await Promise.all(ready);
    return hosts.every((host) => this.#agents.get(host).agent.exitCode === null);
  }

  /** Kills the host's agent, as a power loss would. A VM on that host keeps running, though. */
  kill(host) {
    this.#agents.get(host).agent.kill('SIGKILL');
    return this.ended(host);
  }

  /** Waits until the host's agent has exited. */
  async ended(host) {
    await this.#agents.get(host).ended;
    this.#agents.delete(host);
  }

  /**
   * Starts a QEMU as an operator would, for dwcp to adopt through its QMP socket. Its memory is a
   * shared memfd.
   */
  startVm() {
    const { kernel, initrd } = buildLinuxGuest('counter');
    const memory = 'memory-backend-memfd,id=ram0,size=256M,share=on';
    const args = [
      ...[...this.#qemu.args, '-machine', 'q35,memory-backend=ram0', '-object', memory],
      ...['-m', '256M', '-cpu', 'max', '-nodefaults', '-display', 'none'],
      ...['-qmp', `unix:${this.qmp},server=on,wait=off`],
      ...['-chardev', `file,id=serial,path=${this.serial},append=on`, '-serial', 'chardev:serial'],
      ...['-kernel', kernel, '-initrd', initrd],
      ...['-append', 'console=ttyS0 panic=-1 quiet dwcp.dirty=1048576 dwcp.fill=80'],
    ];
    const env = { ...process.env, ...this.#qemu.env };
    spawn(this.#qemu.binary, args, { env, stdio: 'ignore', detached: true }).unref();
  }

  /**
   * Stops the agents, and kills the VMs of this directory, which would outlive them. Returns true
   * if all agents exited with 0.
   */
  async stop() {
    const agents = [...this.#agents.values()];
    for (const { agent } of agents) agent.kill();
    await Promise.all(agents.map(({ ended }) => ended));
    for (const pid of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
      const [program, ...args] = commandLine(pid).split('\0');
      const isGuest = program === this.#qemu.binary || program.endsWith('/dwcp-guest');
      if (isGuest && args.join(' ').includes(`${this.folder}/`)) process.kill(Number(pid));
    }
    rmSync(this.folder, { recursive: true, maxRetries: 10 });
    return agents.every(({ agent }) => agent.exitCode === 0);
  }
}

function commandLine(pid) {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8');
  } catch {
    return ''; // It ended meanwhile.
  }
}
