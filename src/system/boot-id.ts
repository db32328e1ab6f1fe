import { readFileSync } from 'node:fs';

/** A random id that the kernel draws at each boot. Empty if `/proc` hides it. */
export function kernelBootId(): string {
  try {
    return readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  } catch {
    return '';
  }
}
