/** A host with its own processes, files and libvirtd. QEMU runs as `libvirt-qemu`, as on Debian. */
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { until } from '../../until.ts';
import type { Network } from './network.ts';
import { SOURCES, TOOLS, type Tools } from './tools.ts';

/** Each host has its own directory at this path. */
export const LOCAL_IMAGES = '/var/lib/libvirt/images';
export const SOCKET = '/run/libvirt/libvirt-sock';
/** The user and group `libvirt-qemu`. */
export const QEMU_UID = 64_055;
const FIRST_TCP_PORT = 16_508;
const KEPT = [
  '/etc/libvirt',
  '/etc/dwcp',
  '/var/lib/dwcp',
  '/var/log/libvirt/qemu',
  '/var/cache/libvirt',
  LOCAL_IMAGES,
];
const QEMU_CONF = {
  user: 'libvirt-qemu',
  group: 'libvirt-qemu',
  security_driver: 'none',
  cgroup_controllers: [],
  remember_owner: 0,
  stdio_handler: 'file',
  memory_backing_dir: '/run/ram',
  swtpm_user: 'root',
  swtpm_group: 'root',
};

export interface HostPlan {
  readonly name: string;
  readonly number: number;
  /** The directory of this machine that holds the host's own files. */
  readonly files: string;
  /** Shared storage: by its path on the host, the directory of this machine. */
  readonly shared: ReadonlyMap<string, string>;
  readonly qemuConf: Readonly<Record<string, unknown>>;
  readonly network: Network;
  readonly tools: Tools;
}

export class LabHost {
  readonly name: string;
  readonly number: number;
  readonly address: string;
  /** How virsh on another host reaches this libvirtd. */
  readonly uri: string;
  readonly #plan: HostPlan;
  /** Holds the namespaces. Null while the host is off. */
  #power: ChildProcess | null = null;
  #daemon: ChildProcess | null = null;

  constructor(plan: HostPlan) {
    const { name, number, files, network } = plan;
    this.#plan = plan;
    this.name = name;
    this.number = number;
    this.address = network.address(number);
    this.uri = `qemu+tcp://${this.address}:${FIRST_TCP_PORT + number}/system`;
    for (const path of KEPT) mkdirSync(join(files, path), { recursive: true });
    plan.tools.lendCapabilities(files);
    writeConf(this.file('/etc/libvirt/qemu.conf'), { ...QEMU_CONF, ...plan.qemuConf });
    writeConf(this.file('/etc/libvirt/libvirtd.conf'), {
      host_uuid: randomUUID(),
      listen_tls: 0,
      listen_tcp: 1,
      listen_addr: this.address,
      tcp_port: `${FIRST_TCP_PORT + number}`,
      auth_tcp: 'none',
      auth_unix_rw: 'none',
      log_outputs: '3:file:/var/log/libvirt/libvirtd.log',
    });
  }

  get isOn(): boolean {
    return this.#power !== null;
  }

  /** Put before a command, to run it on this host. */
  get prefix(): readonly string[] {
    const spaces = `/proc/${this.#pid}/ns`;
    const own = ['--mount', '--net', '--uts', '--wd', `--pid=${spaces}/pid_for_children`];
    return ['nsenter', `--target=${this.#pid}`, ...own, '--'];
  }

  /** The path at which the lab reaches a file or socket of this host. libvirt's also while it is off. */
  file(path: string): string {
    for (const [inside, outside] of this.#plan.shared) {
      if (`${path}/`.startsWith(`${inside}/`)) return outside + path.slice(inside.length);
    }
    const isKept = /^\/(etc|var\/(lib|log|cache))\/(libvirt|dwcp)(\/|$)/.test(path);
    return isKept ? join(this.#plan.files, path) : `/proc/${this.#pid}/root${path}`;
  }

  /** Resolves with the command's output. Rejects with its error output in the message. */
  async run(...command: readonly string[]): Promise<string> {
    const [program = '', ...args] = [...this.prefix, ...command];
    return (await promisify(execFile)(program, args, { maxBuffer: 2 ** 26 })).stdout.trim();
  }

  virsh(...args: readonly string[]): Promise<string> {
    return this.run('virsh', '--keepalive-interval', '0', '-c', 'qemu:///system', ...args);
  }

  /** The processes of this host whose command line matches, by the ids that the lab sees. */
  pids(pattern: RegExp): number[] {
    if (!this.isOn) return [];
    const space = readlinkSync(`/proc/${this.#pid}/ns/pid_for_children`);
    const isMatch = (pid: number): boolean => {
      try {
        if (readlinkSync(`/proc/${pid}/ns/pid`) !== space) return false;
        return pattern.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' '));
      } catch {
        return false; // It has ended.
      }
    };
    return readdirSync('/proc').map(Number).filter(Boolean).filter(isMatch);
  }

  /** Kills the matching processes of this host, and resolves with their number once they are gone. */
  async kill(pattern: RegExp): Promise<number> {
    const pids = this.pids(pattern);
    for (const pid of pids) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // It has ended by itself.
      }
    }
    const areGone = (): boolean => !pids.some((pid) => existsSync(`/proc/${pid}/task/${pid}/fd/0`));
    await until(areGone, `${pattern} has ended on ${this.name}`, { everyMs: 5 });
    return pids.length;
  }

  qemuPid(domain: string): number | null {
    return this.pids(new RegExp(` -name guest=${domain},`))[0] ?? null;
  }

  killKeepers(): Promise<number> {
    return this.kill(/^dwcp-keeper\b/);
  }

  async startDaemon(): Promise<void> {
    const shared = [...this.#plan.shared.keys()].join(':');
    const variables = [`LD_PRELOAD=${TOOLS}/as-nfs.so`, `LAB_SHARED=${shared}`];
    const [program = '', ...args] = [...this.prefix, 'env', ...variables, 'libvirtd', '--listen'];
    rmSync(this.file(SOCKET), { force: true });
    const daemon = spawn(program, args, { stdio: 'ignore', detached: true });
    this.#daemon = daemon;
    await until(() => {
      if (daemon.exitCode !== null) throw new Error(`libvirtd ended on ${this.name}: ${this.log}`);
      return existsSync(this.file(SOCKET));
    }, `libvirtd listens on ${this.name}`);
    await until(
      () => this.virsh('capabilities').catch(() => null),
      `libvirtd answers on ${this.name}`,
    );
    this.#plan.tools.keepCapabilities(this.#plan.files);
  }

  async killDaemon(): Promise<void> {
    const daemon = this.#daemon;
    if (daemon?.exitCode !== null || daemon.signalCode !== null) return;
    await Promise.all([once(daemon, 'exit'), this.kill(/^libvirtd /)]);
  }

  async restartDaemon(): Promise<void> {
    await this.killDaemon();
    await this.startDaemon();
  }

  /** libvirtd's warnings and errors. */
  get log(): string {
    const path = this.file('/var/log/libvirt/libvirtd.log');
    return existsSync(path) ? readFileSync(path, 'utf8') : '';
  }

  /** The host comes up with its files and its network. libvirtd is not started yet. */
  async powerOn(): Promise<void> {
    const { name, number, files, network, tools, shared } = this.#plan;
    const mounts = [...shared].flatMap(([inside, outside]) => [outside, inside]);
    const [program = '', ...args] = [
      ...network.enter(number),
      ...['unshare', '--pid', '--fork', '--kill-child', '--mount-proc', '--uts'],
      ...['bash', join(SOURCES, 'boot.sh'), name, files, ...tools.mounts, ...mounts],
    ];
    const power = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'], detached: true });
    const [said] = await Promise.race([once(power.stdout, 'data'), once(power, 'exit')]);
    if (String(said) !== 'ready\n') throw new Error(`host ${name} did not boot`);
    this.#power = power;
    network.plug(number, this.#pid);
  }

  /** Kills every process of the host. On a switch the cable goes first, so no peer sees a reset. */
  async powerOff(): Promise<void> {
    const power = this.#power;
    if (power === null) return;
    this.#power = null;
    this.#plan.network.unplug(this.number);
    power.stdin?.end();
    await once(power, 'exit');
  }

  get #pid(): number {
    if (this.#power?.pid === undefined) throw new Error(`host ${this.name} is off`);
    return this.#power.pid;
  }
}

function writeConf(path: string, settings: Readonly<Record<string, unknown>>): void {
  const lines = Object.entries(settings).map(
    ([key, value]) => `${key} = ${JSON.stringify(value)}\n`,
  );
  writeFileSync(path, lines.join(''));
}
