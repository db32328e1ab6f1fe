/** Boots a root file system with systemd, in namespaces of its own on this machine's kernel. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { until } from '../../until.ts';
import type { Network } from './network.ts';
import { type Mount, SOURCES } from './software.ts';
import { REMOVE_CGROUP } from './workspace.ts';

/** Root on a host is root on this kernel, but may not touch its modules, clock, log or power. */
const DROPPED_CAPABILITIES = [
  ...['sys_module', 'sys_time', 'sys_boot', 'sys_rawio', 'syslog', 'wake_alarm'],
  ...['mac_admin', 'mac_override', 'audit_control', 'audit_read'],
];
const AS_HOST_ROOT = [
  ...['setpriv', `--bounding-set=${DROPPED_CAPABILITIES.map((name) => `-${name}`).join()}`],
  ...['env', '-i', 'PATH=/usr/local/bin:/usr/sbin:/usr/bin', 'HOME=/root', 'LANG=C.UTF-8'],
];

export interface ContainerPlan {
  readonly name: string;
  readonly number: number;
  /** The root file system, which stays unchanged. */
  readonly base: string;
  /** Holds the host's changes to it, which survive a power cut. */
  readonly directory: string;
  readonly cgroup: string;
  readonly mounts: readonly Mount[];
  readonly network: Network;
}

export class Container {
  readonly #plan: ContainerPlan;
  /** systemd's process id, or null while the container is off. */
  #pid: number | null = null;
  #ended: Promise<unknown> = Promise.resolve();

  constructor(plan: ContainerPlan) {
    this.#plan = plan;
  }

  get isOn(): boolean {
    return this.#pid !== null;
  }

  /** Resolves once commands can run. */
  async start(): Promise<void> {
    const { name, number, base, directory, cgroup, mounts, network } = this.#plan;
    // systemd would find the units of the last boot in an old cgroup.
    await this.kill();
    mkdirSync(cgroup);
    const [program = '', ...args] = [
      ...network.enter(number),
      // Only the child joins the cgroup, because systemd must see every process in it.
      ...['unshare', '--mount', '--uts', '--ipc', '--pid', '--kill-child', ...inCgroup(cgroup)],
      ...['unshare', '--cgroup', ...AS_HOST_ROOT, 'bash', join(SOURCES, 'boot.sh')],
      ...[base, directory, ...mounts.flatMap(({ from, to, mode }) => [from, to, mode])],
    ];
    const child = spawn(program, args, { detached: true });
    const stderrChunks = child.stderr.toArray();
    this.#ended = once(child, 'exit').then(() => {
      this.#pid = null;
    });
    const pid = Number(await Promise.race([once(child.stdout, 'data'), this.#ended]));
    if (!pid) throw new Error(`host ${name} did not boot: ${(await stderrChunks).join('')}`);
    this.#pid = pid;
    network.plug(number, pid);
    child.stdin.end('\n');
    await until(() => {
      if (!this.isOn) throw new Error(`systemd ended on ${name}`);
      return existsSync(this.file('/run/systemd/private'));
    }, `systemd listens on ${name}`);
  }

  /** On a switch the cable goes first, so that no peer sees a reset. */
  async kill(): Promise<void> {
    this.#plan.network.unplug(this.#plan.number);
    await promisify(execFile)('sh', ['-c', REMOVE_CGROUP, this.#plan.cgroup]);
    await this.#ended;
  }

  /** Wraps a command so that it runs in the container, and ends with it. */
  wrap(command: readonly string[]): string[] {
    if (!this.isOn) throw new Error(`host ${this.#plan.name} is off`);
    return [
      ...inCgroup(join(this.#plan.cgroup, 'init.scope')),
      ...['nsenter', `--target=${this.#pid}`, '--mount', '--uts', '--ipc', '--net', '--pid'],
      ...['--cgroup', '--root', '--wd', '--no-fork'],
      // At shutdown systemd stops all processes for a moment. nsenter would stop with its child, and never resume.
      ...['sh', '-c', '"$@"; exit', 'sh', ...AS_HOST_ROOT, ...command],
    ];
  }

  /** Where this process finds a file. While the container is off, only those that it has changed. */
  file(path: string): string {
    const mount = this.#plan.mounts.find(({ to }) => `${path}/`.startsWith(`${to}/`));
    if (mount !== undefined) return mount.from + path.slice(mount.to.length);
    return this.isOn ? `/proc/${this.#pid}/root${path}` : join(this.#plan.directory, 'upper', path);
  }

  pids(pattern: RegExp): number[] {
    const own = `/${this.#plan.cgroup.split('/').slice(-2).join('/')}/`;
    const isMatch = (pid: number): boolean => {
      try {
        if (!readFileSync(`/proc/${pid}/cgroup`, 'utf8').includes(own)) return false;
        return pattern.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' '));
      } catch {
        return false; // It has ended.
      }
    };
    return readdirSync('/proc').map(Number).filter(Boolean).filter(isMatch);
  }
}

function inCgroup(cgroup: string): string[] {
  return ['sh', '-c', 'echo 0 > "$0/cgroup.procs" && exec "$@"', cgroup];
}
