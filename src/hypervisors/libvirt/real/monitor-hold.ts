/** Implements `HostProcess.holdMonitor`. */
import { closeSync } from 'node:fs';
import { processAddon } from '../../../native.ts';
import type { ProcessId } from '../../../ports/libvirt/daemon.ts';
import { isAlive } from '../../process/control.ts';

export function holdMonitor(qemu: ProcessId): (() => void) | null {
  const fd = isAlive(qemu) ? processAddon.duplicateAcceptedSocket(qemu.pid, 'monitor.sock') : -1;
  return fd < 0 ? null : () => closeSync(fd);
}
