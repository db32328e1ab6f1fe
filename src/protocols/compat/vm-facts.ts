/**
 * 0.3.0 has no fields for a VM that is starting or frozen. It writes these texts into the reason why
 * the VM cannot migrate, and looks for them there.
 */

export const VM_STARTING_REASON = 'the VM is starting';
export const VM_FROZEN_SUFFIX = ', and frozen for switchover';

export function flagsInReason(held: string | null): { isStarting?: true; isFrozen?: true } {
  if (held === VM_STARTING_REASON) return { isStarting: true };
  return held?.endsWith(VM_FROZEN_SUFFIX) ? { isFrozen: true } : {};
}
