/**
 * Finds out what this machine's KVM can run by booting test VMs. /dev/kvm may open and yet run
 * nothing, or be unable to run Linux.
 */
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { QemuBinary } from '../../api.ts';
import { buildFirmwareGuest } from '../../lab/firmware-guest.ts';
import { prepareLinuxVm } from '../../lab/linux-guest.ts';

const MIB = 2 ** 20;
/**
 * This timeout is rarely reached: when KVM cannot run the firmware, QEMU nearly always exits at
 * once.
 */
const FIRMWARE_BOOT_TIMEOUT_MS = 30_000;
/**
 * Linux boots in a second or two under KVM. Under a paravirtual KVM it hangs without any output.
 */
const LINUX_BOOT_TIMEOUT_MS = 6_000;
const OUTPUT_CHARS_KEPT = 1000;

/**
 * Boots a minimal firmware-only VM under KVM. Returns null if it runs, or else the reason why not.
 */
export async function whyNoKvm(qemu: QemuBinary, signal?: AbortSignal): Promise<string | null> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-kvm-trial-'));
  try {
    const size = { memoryBytes: 8 * MIB, dirtyBytesPerSec: 0 };
    const args = await buildFirmwareGuest(join(directory, 'firmware.bin'), size);
    return await whyBootFails({
      qemu,
      args,
      bootMarker: 'tick',
      timeoutMs: FIRMWARE_BOOT_TIMEOUT_MS,
      signal,
    });
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

/** Null when Linux reaches its first process under KVM, and otherwise the reason. */
export async function whyLinuxFailsOnKvm(signal?: AbortSignal): Promise<string | null> {
  const { qemu, args } = await prepareLinuxVm('counter', 128 * MIB, '', 'kvm');
  return await whyBootFails({
    qemu,
    args,
    bootMarker: 'ready',
    timeoutMs: LINUX_BOOT_TIMEOUT_MS,
    signal,
  });
}

interface TrialBootOptions {
  readonly qemu: QemuBinary;
  readonly args: readonly string[];
  /** What the guest prints on its serial port once it runs. */
  readonly bootMarker: string;
  readonly timeoutMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Settles only after QEMU has exited. */
function whyBootFails({
  qemu,
  args,
  bootMarker,
  timeoutMs,
  signal,
}: TrialBootOptions): Promise<string | null> {
  const stdioSerialArgs = args.map((arg, at) => (args[at - 1] === '-serial' ? 'stdio' : arg));
  const child = spawn(qemu.binary, [...qemu.args, ...stdioSerialArgs], {
    env: { ...process.env, ...qemu.env },
    stdio: ['ignore', 'pipe', 'pipe'],
    killSignal: 'SIGKILL',
    signal,
  });
  // The timer of spawn's own `timeout` keeps the process alive if the program cannot be started.
  const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs);
  let [serial, stderrText, hasBooted] = ['', '', false];
  child.stdout.setEncoding('latin1').on('data', (text: string) => {
    hasBooted ||= (serial + text).includes(bootMarker);
    serial = (serial + text).slice(-OUTPUT_CHARS_KEPT);
    if (hasBooted) child.kill('SIGKILL');
  });
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    stderrText = (stderrText + text).slice(0, OUTPUT_CHARS_KEPT);
  });
  child.on('error', (error) => {
    stderrText = error.message;
  });
  return new Promise((resolve) => {
    child.once('close', () => {
      clearTimeout(timer);
      const errorText = stderrText
        .split('\n')
        .find((line) => line !== '' && !line.includes('warning:'));
      const defaultFailureReason = child.killed
        ? `no sign of life within ${timeoutMs / 1000} s`
        : 'QEMU exited';
      resolve(hasBooted ? null : (errorText ?? defaultFailureReason));
    });
  });
}
