/**
 * The expected state of a VM. The operator's actions change it, and the VM must match it on
 * whichever host it runs.
 */

export type Status = 'running' | 'paused' | 'shutdown';

export interface VmModel {
  readonly status: Status;
  /** The ids of hot-plugged devices. */
  readonly devices: readonly string[];
  /** Null when the drive is empty. */
  readonly disc: string | null;
  /** The file that the VM writes to: its image, or the overlay of the last snapshot. */
  readonly disk: string;
}

/** Describes the first difference between the expected and the actual VM, or returns null. */
export function differenceOf(wanted: VmModel, found: VmModel): string | null {
  for (const key of ['status', 'devices', 'disc', 'disk'] as const) {
    const [should, is] = [String(wanted[key]), String(found[key])];
    if (should !== is) return `${key} is "${is}" and should be "${should}"`;
  }
  return null;
}
