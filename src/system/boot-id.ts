import { HOST_FILES } from './host-files.ts';

/** A random id that the kernel draws at each boot. Empty if `/proc` hides it. */
export function kernelBootId(): string {
  return HOST_FILES.readText('/proc/sys/kernel/random/boot_id') ?? '';
}
