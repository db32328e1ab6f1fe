/** Provides the demo's Linux guest and its QEMU, which this package's scripts build or download. */
import { execFile } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { QemuBinary } from '../api.ts';
import { DwcpError } from '../util/errors.ts';
import type { Accelerator } from './accelerator.ts';
import { DISK_WORKLOAD_KERNEL_ARGS } from './demo-disk.ts';

// The path is relative to the compiled file in dist/src/lab.
const SCRIPTS_DIRECTORY = fileURLToPath(new URL('../../../scripts/', import.meta.url));
const FETCH_TIMEOUT_MS = 600_000;
const MIB = 2 ** 20;
const CPU_ARGS_BY_ACCELERATOR = {
  kvm: ['-accel', 'kvm', '-cpu', 'host'],
  tcg: ['-accel', 'tcg,thread=multi', '-cpu', 'max'],
} as const;

export interface LinuxGuestCommandLine {
  readonly qemu: QemuBinary;
  readonly args: readonly string[];
}

export interface LinuxGuestOptions {
  /** The VM's memory size, a multiple of 1 MiB. */
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  /** The share of its memory that the guest fills. */
  readonly fillPercent?: number;
  /** The workload also uses a disk, which the caller must add to `args`. */
  readonly disk?: boolean;
}

/**
 * Returns the QEMU and the arguments that start the demo's Linux VM. Whatever is missing is
 * downloaded on first use.
 */
export async function prepareDemoLinuxGuest(
  options: LinuxGuestOptions,
  accel: Accelerator = 'tcg',
): Promise<LinuxGuestCommandLine> {
  // A guest with a disk fills a smaller share of its RAM with test data, because its kernel needs
  // extra memory.
  const { fillPercent = options.disk ? 10 : 80 } = options;
  const workload = `dwcp.dirty=${options.dirtyBytesPerSec} dwcp.fill=${fillPercent}`;
  if (!options.disk) return await prepareLinuxVm('counter', options.memoryBytes, workload, accel);
  return await prepareLinuxVm(
    'disk',
    options.memoryBytes,
    `${workload} ${DISK_WORKLOAD_KERNEL_ARGS}`,
    accel,
  );
}

/**
 * Returns QEMU and its arguments for one of the guests that scripts/guests/linux.mjs builds. The VM
 * has no network card.
 */
export async function prepareLinuxVm(
  guest: 'counter' | 'disk' | 'kv' | 'reader',
  memoryBytes: number,
  workload: string,
  accel: Accelerator = 'tcg',
): Promise<LinuxGuestCommandLine> {
  const qemu = await fetchDemoQemu();
  const { kernel, initrd } = await runScriptForJson<{
    readonly kernel: string;
    readonly initrd: string;
  }>('guests/linux.mjs', guest);
  const size = `${Math.ceil(memoryBytes / MIB)}M`;
  return {
    qemu,
    args: [
      ...['-machine', 'q35,memory-backend=ram0', ...CPU_ARGS_BY_ACCELERATOR[accel]],
      ...['-object', `memory-backend-memfd,id=ram0,size=${size},share=on`, '-m', size],
      ...['-smp', '1', '-nodefaults', '-display', 'none', '-no-reboot'],
      ...['-serial', 'file:@RUN@/serial', '-kernel', kernel, '-initrd', initrd],
      ...['-append', `console=ttyS0 panic=-1 quiet no_timer_check ${workload}`],
    ],
  };
}

/** Downloads QEMU on first use. */
export async function fetchDemoQemu(): Promise<QemuBinary> {
  const { binary, args, env } = await runScriptForJson<QemuBinary>('qemu.mjs');
  return { binary, args, env };
}

async function runScriptForJson<T>(name: string, ...args: readonly string[]): Promise<T> {
  return JSON.parse(await runScript(name, ...args)) as T;
}

/** Runs one of this package's scripts, and resolves with its output. */
export async function runScript(name: string, ...args: readonly string[]): Promise<string> {
  try {
    const { stdout } = await promisify(execFile)(
      process.execPath,
      [`${SCRIPTS_DIRECTORY}${name}`, ...args],
      {
        timeout: FETCH_TIMEOUT_MS,
      },
    );
    return stdout;
  } catch (cause) {
    const errorText = (cause as { readonly stderr?: string }).stderr?.trim() || String(cause);
    throw new DwcpError(
      'ERR_DWCP_QEMU_MISSING',
      `cannot prepare QEMU and the Linux guest for the demo: scripts/${name}: ${errorText}`,
      {
        hint: 'The first run needs network access to download QEMU and a kernel. "dwcp demo" without --guest qemu needs neither.',
        cause,
      },
    );
  }
}
