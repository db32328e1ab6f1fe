/** A Debian host with systemd, and with libvirt and QEMU as the distribution configures them. */
import { type ChildProcessWithoutNullStreams, execFile, spawn } from 'node:child_process';
import {
  appendFileSync,
  copyFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { until } from '../../until.ts';
import { Container, type ContainerPlan } from './container.ts';
import { debianPackage, SOURCES } from './software.ts';
import { DIRECTORY } from './workspace.ts';

/** Each host has its own directory at this path. */
export const LOCAL_IMAGES = '/var/lib/libvirt/images';
/** All hosts and this process have the same directory at this path. */
export const SHARED: string = join(DIRECTORY, 'shared');
/** Likewise, for the lab's own files. */
export const EXCHANGE: string = join(DIRECTORY, 'exchange');
export const SOCKET = '/run/libvirt/libvirt-sock';
/** The user and group `libvirt-qemu`. */
export const QEMU_UID = 64_055;
const DAEMON_SOCKETS = ['libvirtd.socket', 'libvirtd-ro.socket', 'libvirtd-admin.socket'];
const FIRST_TCP_PORT = 16_508;
const OVER_SSH = ['bash', '-c', 'exec ssh emulated "$(printf "%q " "$@")"', 'bash'];
const SLOW_POLLING = { withinMs: 900_000, everyMs: 100 };

export class LabHost {
  readonly name: string;
  readonly number: number;
  readonly address: string;
  /** How virsh on another host reaches this libvirtd. */
  readonly uri: string;
  readonly #container: Container;
  #isEmulated = false;

  constructor(plan: ContainerPlan) {
    this.name = plan.name;
    this.number = plan.number;
    this.address = plan.network.address(plan.number);
    this.uri = `qemu+tcp://${this.address}:${FIRST_TCP_PORT + plan.number}/system`;
    this.#container = new Container(plan);
  }

  get isOn(): boolean {
    return this.#container.isOn;
  }

  /** Resolves once systemd has finished the boot, even if a unit has failed. */
  async powerOn(): Promise<void> {
    await this.#container.start();
    const booted = ['sh', '-c', 'systemctl is-system-running --wait | grep -E "running|degraded"'];
    const succeeds = (command: readonly string[]) => execute(command).catch(() => null);
    await until(() => succeeds(this.#container.wrap(booted)), `${this.name} boots`, SLOW_POLLING);
    if (!this.#isEmulated) return;
    const script = readFileSync(join(SOURCES, 'emulate.sh'), 'utf8');
    await execute(
      this.#container.wrap([
        'bash',
        '-c',
        script,
        'emulate.sh',
        this.address,
        SHARED,
        `${EXCHANGE}/${this.name}.raw`,
      ]),
    );
    await until(
      () => succeeds([...this.prefix, ...booted]),
      `${this.name} boots in QEMU`,
      SLOW_POLLING,
    );
  }

  /** A power cut, except that no write in this machine's page cache is lost. */
  powerOff(): Promise<void> {
    return this.#container.kill();
  }

  /** An orderly shutdown. After a reboot, too, the host stays off until `powerOn`. */
  async shutDown(how: 'poweroff' | 'reboot' = 'poweroff'): Promise<void> {
    // The shutdown may end the command before it has exited.
    const output = await this.run('systemctl', how).catch(String);
    await until(() => !this.isOn, `${this.name} shuts down ${output}`, SLOW_POLLING);
  }

  /**
   * Reboots the host as an emulated machine with Debian's kernel, and so with AppArmor. From then on,
   * only commands reach its processes and its local files.
   */
  async emulate(): Promise<void> {
    await this.shutDown();
    this.#isEmulated = true;
    await this.powerOn();
  }

  /** Put before a command, to run it on this host. */
  get prefix(): readonly string[] {
    return this.#container.wrap(this.#isEmulated ? OVER_SSH : []);
  }

  /** Resolves with the trimmed output. Rejects with an error that has `code`, `stdout` and `stderr`. */
  async run(...command: readonly string[]): Promise<string> {
    return await execute([...this.prefix, ...command]).catch(({ code, stdout, stderr }) => {
      const message = `on ${this.name}, "${command.join(' ')}" failed: ${stderr}`;
      throw Object.assign(new Error(message), { code, stdout, stderr });
    });
  }

  sh(script: string): Promise<string> {
    return this.run('bash', '-ec', script);
  }

  spawn(...command: readonly string[]): ChildProcessWithoutNullStreams {
    const [program = '', ...args] = [...this.prefix, ...command];
    return spawn(program, args, { detached: true });
  }

  virsh(...args: readonly string[]): Promise<string> {
    return this.run('virsh', '--keepalive-interval', '0', ...args);
  }

  journal(...args: readonly string[]): Promise<string> {
    return this.run('journalctl', '--no-pager', '--quiet', ...args);
  }

  /** The path at which this process reaches a file or socket, until the host is turned on or off. */
  file(path: string): string {
    return this.#container.file(path);
  }

  write(path: string, content: string, mode = 0o644): void {
    mkdirSync(dirname(this.file(path)), { recursive: true });
    writeFileSync(this.file(path), content, { mode });
  }

  /** Installs a package, by default this checkout's, and leaves it at /root/dwcp.deb. */
  async install(deb?: string): Promise<string> {
    copyFileSync(deb ?? (await debianPackage()), this.file('/root/dwcp.deb'));
    return await this.sh('DEBIAN_FRONTEND=noninteractive apt-get install -y /root/dwcp.deb 2>&1');
  }

  /** The processes whose command line matches, by the ids that this process sees. */
  pids(pattern: RegExp): number[] {
    return this.#container.pids(pattern);
  }

  qemuPid(domain: string): number | null {
    return this.pids(new RegExp(` -name guest=${domain},`))[0] ?? null;
  }

  /** Kills the matching processes, and resolves with their number once they are gone. */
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

  /** Kills a service's main process. Neither systemd nor these sockets start it again. */
  async killService(service: string, sockets: readonly string[] = []): Promise<void> {
    // Without this, a stop would let the process clean up, and a kill would cause a restart.
    const settings = '[Service]\\nKillSignal=SIGKILL\\nKillMode=process\\nExecStop=\\n';
    await this.sh(`
      file=/run/systemd/system/${service}.service.d/kill.conf
      printf '${settings}' | install -D -m 644 /dev/stdin $file
      systemctl daemon-reload
      systemctl stop ${service} ${sockets.join(' ')}
      rm $file
      systemctl daemon-reload`);
  }

  killKeepers(): Promise<number> {
    return this.kill(/^dwcp-keeper\b/);
  }

  killDaemon(): Promise<void> {
    return this.killService('libvirtd', DAEMON_SOCKETS);
  }

  async startDaemon(): Promise<void> {
    // This also resets systemd's limit on the rate of starts.
    await this.run('systemctl', 'reset-failed', 'libvirtd*');
    await this.run('systemctl', 'start', ...DAEMON_SOCKETS, 'libvirtd');
    await this.virsh('version');
  }

  async restartDaemon(): Promise<void> {
    await this.killDaemon();
    await this.startDaemon();
  }

  /** Appends settings to qemu.conf, and restarts libvirtd. */
  async configureQemu(settings: Readonly<Record<string, unknown>>): Promise<void> {
    const lines = Object.entries(settings).map(
      ([key, value]) => `${key} = ${JSON.stringify(value)}\n`,
    );
    appendFileSync(this.file('/etc/libvirt/qemu.conf'), lines.join(''));
    await this.run('systemctl', 'restart', 'libvirtd');
  }
}

async function execute([program = '', ...args]: readonly string[]): Promise<string> {
  const running = promisify(execFile)(program, args, { maxBuffer: 2 ** 26 });
  running.child.stdin?.end();
  return (await running).stdout.trim();
}
