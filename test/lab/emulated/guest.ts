/**
 * An emulated Linux host that runs one command, used by the RDMA lab and the KVM lab. Its root is
 * this machine's, mounted read-only under an in-memory overlay, so the checkout and all programs
 * are at their usual paths. QEMU emulates the CPU, so results are valid but timings are not.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import type { Duplex, Readable } from 'node:stream';
import { DwcpError } from '../../../src/util/errors.ts';
import { encodeRequest, FrameReader, type GuestFrame, type GuestRequest } from './frames.ts';

export interface Machine {
  readonly qemu: {
    readonly binary: string;
    readonly args: readonly string[];
    readonly env: Readonly<Record<string, string>>;
  };
  readonly kernel: string;
  readonly initrd: string;
  readonly memoryMib: number;
  /** QEMU arguments for the processors, and for devices beyond those that every lab has. */
  readonly hardware: readonly string[];
  /** How often a boot is tried. A command that has begun is never run again. */
  readonly bootsMax: number;
}

export interface GuestRun extends GuestRequest {
  /** Measured from the start of the command. */
  readonly limitMs: number;
  readonly onOutput: (stream: 'stdout' | 'stderr', bytes: Uint8Array) => void;
}

export interface GuestHandle {
  /**
   * The command's exit status, or 124 on timeout. Rejects if the guest does not boot, or dies while
   * the command runs.
   */
  readonly status: Promise<number>;
  /** Ends the guest at once, whatever it does. */
  kill(): void;
}

export const TIME_UP_STATUS = 124;
const BOOT_LIMIT_MS = 150_000;
const CONSOLE_TAIL_CHARS = 2000;

export function runInGuest(machine: Machine, run: GuestRun): GuestHandle {
  let current: Boot | null = null;
  let isKilled = false;
  const attempt = async (): Promise<number> => {
    for (let boots = 1; ; boots += 1) {
      current = new Boot(machine, run);
      const end = await current.end;
      if (end.status !== null) return end.status;
      if (isKilled || end.hasBegun || boots === machine.bootsMax) {
        throw new DwcpError('ERR_DWCP_UNSUPPORTED', `the lab's guest ${end.why}`, {
          hint: `Its console said last:\n${end.console}`,
        });
      }
    }
  };
  return {
    status: attempt(),
    kill: () => {
      isKilled = true;
      current?.kill();
    },
  };
}

interface BootEnd {
  readonly status: number | null;
  readonly hasBegun: boolean;
  readonly why: string;
  readonly console: string;
}

/** One run of the emulator process. */
class Boot {
  readonly end: Promise<BootEnd>;
  readonly #process: ChildProcess;
  readonly #run: GuestRun;
  readonly #frames = new FrameReader();
  #limit: NodeJS.Timeout;
  #status: number | null = null;
  #hasBegun = false;
  #why = 'went away';
  #console = '';

  constructor(machine: Machine, run: GuestRun) {
    this.#run = run;
    const [command = '', ...args] = commandOf(machine, run);
    this.#process = spawn(command, args, {
      stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
      env: { ...process.env, ...machine.qemu.env },
    });
    this.#limit = setTimeout(() => this.#bootIsLate(), BOOT_LIMIT_MS);
    const [, output, errors, port] = this.#process.stdio as unknown as [null, ...Readable[]];
    for (const each of [output, errors]) {
      each?.setEncoding('latin1').on('data', (text: string) => this.#onConsoleOutput(text));
    }
    (port as Duplex).on('error', () => undefined); // The process exits right after.
    (port as Duplex).on('data', (bytes: Uint8Array) => this.#read(bytes));
    (port as Duplex).write(encodeRequest(run));
    this.end = new Promise((resolve) => {
      const ended = (): void => {
        clearTimeout(this.#limit);
        resolve({
          status: this.#status,
          hasBegun: this.#hasBegun,
          why: this.#why,
          console: this.#console,
        });
      };
      this.#process.once('error', (error) => {
        this.#why = `did not start: ${error.message}`;
        ended();
      });
      this.#process.once('close', ended);
    });
  }

  kill(): void {
    this.#process.kill('SIGKILL');
  }

  #bootIsLate(): void {
    this.#why = 'did not boot in time';
    this.kill();
  }

  #begin(): void {
    this.#hasBegun = true;
    clearTimeout(this.#limit);
    this.#limit = setTimeout(() => this.#endWith(TIME_UP_STATUS), this.#run.limitMs);
  }

  #endWith(status: number): void {
    this.#status = status;
    this.kill();
  }

  #onConsoleOutput(text: string): void {
    this.#console = `${this.#console}${text}`.slice(-CONSOLE_TAIL_CHARS);
  }

  #read(bytes: Uint8Array): void {
    try {
      for (const frame of this.#frames.read(bytes)) this.#take(frame);
    } catch (error) {
      this.#why = `makes no sense: ${(error as Error).message}`;
      this.kill();
    }
  }

  #take(frame: GuestFrame): void {
    if (frame.kind === 'begun') this.#begin();
    else if (frame.kind === 'ended') this.#endWith(frame.status);
    else if (this.#hasBegun) this.#run.onOutput(frame.kind, frame.bytes);
    else this.#onConsoleOutput(Buffer.from(frame.bytes).toString('latin1'));
  }
}

/**
 * The emulator dies with this process, however that ends. It uses only inherited descriptors, so it
 * leaves nothing behind.
 */
function commandOf(machine: Machine, run: GuestRun): readonly string[] {
  const { qemu, kernel, initrd, memoryMib, hardware } = machine;
  const share = (id: string, path: string, ...options: readonly string[]) => [
    '-fsdev',
    [`local,id=${id},path=${path.replaceAll(',', ',,')}`, ...options, 'multidevs=remap'].join(','),
    ...['-device', `virtio-9p-pci,fsdev=${id},mount_tag=${id}`],
  ];
  return [
    ...['setpriv', '--pdeathsig', 'KILL', qemu.binary, ...qemu.args],
    ...['-M', 'q35', '-accel', 'tcg'],
    ...['-m', `${memoryMib}`, '-nodefaults', '-display', 'none', '-no-reboot', '-serial', 'stdio'],
    ...['-kernel', kernel, '-initrd', initrd],
    // `no_timer_check`: the kernel's timer check sometimes fails on a busy host.
    ...['-append', 'console=ttyS0 panic=-1 quiet no_timer_check mitigations=off cryptomgr.notests'],
    // This comes first so that its name in the guest is predictable: the first port of the first
    // virtio device.
    ...['-chardev', 'socket,id=lab,fd=3', '-device', 'virtio-serial-pci'],
    ...['-device', 'virtserialport,chardev=lab,nr=1'],
    ...share('host', '/', 'readonly=on', 'security_model=none'),
    ...share('exchange', run.exchange, 'security_model=none'),
    ...hardware,
  ];
}
