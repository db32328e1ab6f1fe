/**
 * Injects faults into two short time windows at the destination: while its QEMU is being replaced,
 * and while it resumes the VM.
 */
import type { HostGuests } from '../host-guests.ts';
import type { QemuFault } from '../qemu/faults.ts';
import type { SimQemu } from '../qemu/qemu.ts';

const DEATH_PERMYRIAD = 2_500;
const SILENCE_PERMYRIAD = 800;
const FULL_DISK_PERMYRIAD = 800;
/** The chance of a fault that the scenario allows as `often`. */
const OFTEN_PERMYRIAD = 5_000;
const EARLY_DEATH_US = [5_000, 50_000] as const;
const POLL_INTERVAL_US = [2_000, 6_000] as const;
/** Longer than QMP's time-out. */
const SILENCE_US = [11_000_000, 14_000_000] as const;

export function injectDestinationFaults(
  guests: HostGuests,
  qemu: SimQemu,
  mayPostcopy: boolean,
): void {
  const { host, world } = guests;
  const random = host.random('destination faults');
  const strikes = (fault: QemuFault, permyriad: number): boolean => {
    const allowed = world.allowsQemuFault?.(fault) ?? false;
    return allowed !== false && random.chance(allowed === 'often' ? OFTEN_PERMYRIAD : permyriad);
  };
  const dies = world.allowsQemuFault?.('destinationDeath')
    ? strikes('destinationDeath', DEATH_PERMYRIAD)
    : host.world.buggify('a waiting destination QEMU dies');
  // Killing the destination QEMU before it has loaded the VM is harmless, except in post-copy,
  // where the commit does not wait for QEMU.
  if (dies && !mayPostcopy) {
    if (random.below(2) === 0) guests.later(EARLY_DEATH_US, () => killIfWaiting(qemu));
    else killAtSwitchover(guests, qemu);
  }
  const { onStatus } = qemu;
  qemu.onStatus = (status) => {
    onStatus(status);
    if (status !== 'completed' || qemu.sending !== null) return;
    if (guests.faults !== null && strikes('fullDisk', FULL_DISK_PERMYRIAD))
      guests.faults.isDiskFull = true;
    if (!strikes('silence', SILENCE_PERMYRIAD)) return;
    host.world.sometimes('a loaded QEMU was silent');
    qemu.monitor.silence(random.between(...SILENCE_US));
  };
}

function killAtSwitchover(guests: HostGuests, qemu: SimQemu): void {
  guests.later(POLL_INTERVAL_US, () => {
    if (guests.world.log.vm(qemu.vm).runner === null) killIfWaiting(qemu);
    else if (qemu.isAlive) killAtSwitchover(guests, qemu);
  });
}

function killIfWaiting(qemu: SimQemu): void {
  if (qemu.runState === 'inmigrate') qemu.kill();
}
