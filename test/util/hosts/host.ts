/** A host with its own interfaces, ports and local directory, and a bridge `br0` on the switch. */
import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { launchQemu } from '../../../src/hypervisors/vmm/launch.ts';
import type { QemuBinary } from '../../../src/ports/vmm/host.ts';
import { ip, NAMESPACE_SCRIPT, SWITCH, UNSHARE } from './switch.ts';

export interface HostOptions {
  readonly name: string;
  /** The last byte of its address and MAC. */
  readonly number: number;
  readonly mtu: number;
  /** Where the host sees its local files. */
  readonly local: string;
  /** Where the test sees them. */
  readonly files: string;
}

export class Host {
  readonly name: string;
  readonly address: string;
  /** The switch's port that leads to this host. */
  readonly port: string;
  readonly #options: HostOptions;
  /** Keeps the namespaces alive. Null while the host is off. */
  #keeper: ChildProcess | null = null;

  constructor(options: HostOptions) {
    this.#options = options;
    this.name = options.name;
    this.address = `10.77.0.${options.number}`;
    this.port = `port${options.number}`;
    makeOpenDirectory(options.files);
  }

  /** A process of this host: `/proc/PID/net` describes the host's network. */
  get pid(): number {
    return this.#keeper?.pid ?? assert.fail(`host ${this.name} is off`);
  }

  /** Put before a command, to run it on this host. */
  get prefix(): readonly string[] {
    return ['nsenter', `--target=${this.pid}`, '--net', '--mount', '--root', '--wd', '--'];
  }

  /** The path at which the test reaches a file of this host's local directory. */
  file(name: string): string {
    return join(this.#options.files, name);
  }

  /** Resolves with the command's output, and rejects if it fails. */
  async run(...command: readonly string[]): Promise<string> {
    const [program = '', ...args] = [...this.prefix, ...command];
    return (await promisify(execFile)(program, args)).stdout;
  }

  /** Runs commands of `ip`, such as `link set br0 mtu 1400`. */
  ip(...commands: readonly string[]): void {
    ip(commands, this.prefix);
  }

  /** The same QEMU, started on this host by whoever runs it. */
  qemu({ binary, args, env }: QemuBinary): QemuBinary {
    const [program = '', ...prefix] = this.prefix;
    // The variables name QEMU's libraries, which are not meant for nsenter.
    const variables = Object.entries(env).map(([name, value]) => `${name}=${value}`);
    return { binary: program, args: [...prefix, 'env', ...variables, binary, ...args], env: {} };
  }

  /**
   * Starts a QEMU as an operator would, with the `descriptors` as 3 and up. An agent can adopt it
   * by its `qmpPath`.
   */
  startQemu(
    qemu: QemuBinary,
    args: readonly string[],
    descriptors: readonly number[] = [],
  ): ReturnType<typeof launchQemu> {
    const directory = mkdtempSync(join(tmpdir(), 'qemu-'));
    return launchQemu(this.qemu(qemu), args, directory, '', descriptors);
  }

  /** The host comes up with its local files, a new network, and no process. */
  async powerOn(): Promise<void> {
    assert.equal(this.#keeper, null, `host ${this.name} is on`);
    const { number, mtu, files, local } = this.#options;
    const [program = '', ...args] = [...UNSHARE, 'bash', NAMESPACE_SCRIPT, 'host', files, local];
    const keeper = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'], detached: true });
    const [output] = await Promise.race([once(keeper.stdout, 'data'), once(keeper, 'exit')]);
    assert.equal(String(output), 'ready\n', `host ${this.name} did not start`);
    this.#keeper = keeper;
    const peer = `peer eth0 mtu ${mtu} netns ${this.pid}`;
    ip([`link add ${this.port} mtu ${mtu} master ${SWITCH.name} up type veth ${peer}`]);
    this.ip(
      'link set lo up',
      `link add br0 address 02:77:00:00:00:${number.toString(16).padStart(2, '0')} type bridge`,
      'link set eth0 master br0 up',
      `address add ${this.address}/24 dev br0`,
      'link set br0 up',
    );
  }

  /** Kills every process of the host. The cable goes first, so no peer sees a connection close. */
  async powerOff(): Promise<void> {
    const keeper = this.#keeper;
    if (keeper === null) return;
    this.#keeper = null;
    ip([`link delete ${this.port}`]);
    keeper.stdin?.end();
    await once(keeper, 'exit');
  }
}

/** Makes a directory that a QEMU can write to whichever user it runs as. */
export function makeOpenDirectory(path: string): string {
  mkdirSync(path);
  chmodSync(path, 0o777);
  return path;
}
