/**
 * Finds out what this machine's KVM can run by booting test VMs. /dev/kvm may open and yet run
 * nothing, or be unable to run Linux.
 */
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { QemuBinary } from '../../api.ts';
import { firmwareGuest } from '../../lab/firmware-guest.ts';
import { linuxMachine } from '../../lab/linux-guest.ts';

const MIB = 2 ** 20;
/**
 * This timeout is rarely reached: when KVM cannot run the firmware, QEMU nearly always exits at
 * once.
 */
const FIRMWARE_WITHIN_MS = 30_000;
/**
 * Linux boots in a second or two under KVM. Under a paravirtual KVM it hangs without any output.
 */
const LINUX_WITHIN_MS = 6_000;
const OUTPUT_CHARS_KEPT = 1000;

/**
 * Boots a minimal firmware-only VM under KVM. Returns null if it runs, or else the reason why not.
 */
export async function whyNoKvm(qemu: QemuBinary, signal?: AbortSignal): Promise<string | null> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-kvm-trial-'));
  try {
    const size = { memoryBytes: 8 * MIB, dirtyBytesPerSec: 0 };
    const args = await firmwareGuest(join(directory, 'firmware.bin'), size);
    return await boot({ qemu, args, sign: 'tick', withinMs: FIRMWARE_WITHIN_MS, signal });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Null when Linux reaches its first process under KVM, and otherwise the reason. */
export async function whyNoLinux(signal?: AbortSignal): Promise<string | null> {
  const { qemu, args } = await linuxMachine('counter', 128 * MIB, '', 'kvm');
  return await boot({ qemu, args, sign: 'ready', withinMs: LINUX_WITHIN_MS, signal });
}

interface Boot {
  readonly qemu: QemuBinary;
  readonly args: readonly string[];
  /** What the guest prints on its serial port once it runs. */
  readonly sign: string;
  readonly withinMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Settles only after QEMU has exited. */
function boot({ qemu, args, sign, withinMs, signal }: Boot): Promise<string | null> {
  const toPipe = args.map((arg, at) => (args[at - 1] === '-serial' ? 'stdio' : arg));
  const child = spawn(qemu.binary, [...qemu.args, ...toPipe], {
    env: { ...process.env, ...qemu.env },
    stdio: ['ignore', 'pipe', 'pipe'],
    killSignal: 'SIGKILL',
    timeout: withinMs,
    signal,
  });
  let [serial, errors, hasBooted] = ['', '', false];
  child.stdout.setEncoding('latin1').on('data', (text: string) => {
    hasBooted ||= (serial + text).includes(sign);
    serial = (serial + text).slice(-OUTPUT_CHARS_KEPT);
    if (hasBooted) child.kill('SIGKILL');
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    errors = (errors + text).slice(0, OUTPUT_CHARS_KEPT);
  });
  child.on('error', (error) => {
    errors = error.message;
  });
  return new Promise((resolve) => {
    child.once('close', () => {
      const errorText = errors
        .split('\n')
        .find((line) => line !== '' && !line.includes('warning:'));
      const end = child.killed ? `no sign of life within ${withinMs / 1000} s` : 'QEMU exited';
      resolve(hasBooted ? null : (errorText ?? end));
    });
  });
}
