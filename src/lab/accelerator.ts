/** Chooses the accelerator of the demo's VM, and the guest that can run under it. */
import { DwcpError } from '../util/errors.ts';

export type Accelerator = 'kvm' | 'tcg';

export interface AcceleratorChoice {
  readonly accel: Accelerator;
  readonly system: 'linux' | 'firmware';
  /** Why the demo cannot run Linux under KVM. Null if it can, or if `tcg` was requested. */
  readonly accelReason: string | null;
}

export interface RequestedAccelerator {
  readonly accel: Accelerator | 'auto';
  readonly disk?: boolean;
  /**
   * Set when the demo shows compression or post-copy. Neither has a visible effect on the firmware
   * guest, whose pages are nearly empty.
   */
  readonly prefersLinuxGuest: boolean;
}

/**
 * Test boots of the two demo guests. Each resolves with null if its guest boots under KVM, and
 * otherwise with the reason.
 */
export interface KvmBootTrials {
  firmware(): Promise<string | null>;
  linux(): Promise<string | null>;
}

/** Throws `ERR_DWCP_UNSUPPORTED` if `kvm` was requested and is not usable. */
export async function chooseAccelerator(
  { accel, disk = false, prefersLinuxGuest }: RequestedAccelerator,
  trials: KvmBootTrials,
): Promise<AcceleratorChoice> {
  if (accel === 'tcg') return { accel, system: 'linux', accelReason: null };
  const fallBackToTcg = (accelReason: string, hint: string): AcceleratorChoice => {
    if (accel === 'auto') return { accel: 'tcg', system: 'linux', accelReason };
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `--accel kvm: ${accelReason}`, { hint });
  };
  const kvmFailure = await trials.firmware();
  if (kvmFailure !== null) {
    return fallBackToTcg(
      `KVM is not usable on this machine (${kvmFailure})`,
      'Run "dwcp doctor" to see what KVM lacks, or use --accel tcg.',
    );
  }
  const linuxBootFailure = await trials.linux();
  if (linuxBootFailure === null) return { accel: 'kvm', system: 'linux', accelReason: null };
  const accelReason = `Linux does not boot under this machine's KVM (${linuxBootFailure})`;
  if (disk || (prefersLinuxGuest && accel === 'auto')) {
    return fallBackToTcg(
      accelReason,
      'Only Linux uses the disk: leave out --disk, or use --accel tcg.',
    );
  }
  return { accel: 'kvm', system: 'firmware', accelReason };
}

export function describeAccelerator({ accel, system, accelReason }: AcceleratorChoice): string {
  const what = `${accel}, with ${system === 'linux' ? 'Linux' : 'a firmware guest'}`;
  return accelReason === null ? what : `${what}: ${accelReason}`;
}
