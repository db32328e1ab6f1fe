/**
 * The demo's fallback VM for machines where KVM works but cannot boot Linux. Its source is
 * scripts/guests/rewriter.S.
 */

import { PAGE_BYTES } from '../util/pages.ts';
import { runScript } from './linux-guest.ts';

const MIB = 2 ** 20;
/**
 * The fraction of its RAM that this guest fills with data, the same as in the demo's Linux guest.
 */
const RAM_FILL_FRACTION = 0.8;
/**
 * The guest uses 32-bit addresses, so it fills only the first 2 GiB: QEMU may place the rest of the
 * RAM above 4 GiB.
 */
const FILL_BYTES_MAX = 2047 * MIB;

export interface FirmwareGuestOptions {
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  /**
   * How often per second the guest rewrites pages and prints a line. Default 50, like the demo's
   * Linux guest.
   */
  readonly ticksPerSec?: number;
}

/** Assembles the firmware into `imagePath`. Returns the QEMU arguments of a KVM guest that runs it with kvmclock. */
export async function buildFirmwareGuest(
  imagePath: string,
  { memoryBytes, dirtyBytesPerSec, ticksPerSec = 50 }: FirmwareGuestOptions,
): Promise<readonly string[]> {
  const filledPages = Math.floor(
    Math.min(memoryBytes * RAM_FILL_FRACTION, FILL_BYTES_MAX) / PAGE_BYTES,
  );
  const pagesPerTick = Math.min(
    filledPages,
    Math.ceil(dirtyBytesPerSec / PAGE_BYTES / ticksPerSec),
  );
  const symbols = [
    `PAGES=${filledPages}`,
    `PAGES_PER_TICK=${pagesPerTick}`,
    `TICKS_PER_SEC=${ticksPerSec}`,
  ];
  await runScript('guests/counter.mjs', imagePath, 'rewriter', ...symbols);
  return [
    ...['-machine', 'q35', '-accel', 'kvm', '-cpu', 'host'],
    ...['-m', `${Math.ceil(memoryBytes / MIB)}M`, '-nodefaults', '-display', 'none', '-no-reboot'],
    ...['-serial', 'file:@RUN@/serial', '-bios', imagePath],
  ];
}
