/** The destination's choice of how a VM's memory arrives. */

/** The source's wishes for how the VM's RAM is transferred. */
export interface DataPathOptions {
  readonly isDirectOffered: boolean;
  readonly mayPostcopy: boolean;
}

/** What the launched QEMU can do. */
export interface DataPathCapabilities {
  readonly hasSharedRam: boolean;
}

export type DestinationDataPath =
  /** Pages are written into QEMU's shared RAM, and QEMU's stream carries only the device state. */
  | { readonly kind: 'direct'; readonly reason: null }
  /** The RAM comes in QEMU's migration stream. */
  | { readonly kind: 'stream'; readonly reason: string };

/** What is known of an incoming VM before its QEMU starts. */
export interface PrelaunchFacts {
  /** The source waits for `started`, and the RAM can be filled while QEMU starts. */
  readonly mayFillRamEarly: boolean;
  /** An earlier attempt's QEMU is still here, or disks are copied. Both need a QEMU at once. */
  readonly needsQemuAtOnce: boolean;
}

/** Whether pages are accepted on the direct path before the destination QEMU has started. */
export function canReceiveBeforeLaunch(
  dataPathOptions: DataPathOptions,
  facts: PrelaunchFacts,
): boolean {
  if (!facts.mayFillRamEarly || facts.needsQemuAtOnce) return false;
  return chooseDestinationDataPath(dataPathOptions, { hasSharedRam: true }).kind === 'direct';
}

export function chooseDestinationDataPath(
  dataPathOptions: DataPathOptions,
  capabilities: DataPathCapabilities,
): DestinationDataPath {
  if (dataPathOptions.mayPostcopy)
    return { kind: 'stream', reason: "post-copy needs QEMU's own stream" };
  if (dataPathOptions.isDirectOffered && capabilities.hasSharedRam)
    return { kind: 'direct', reason: null };
  const reason = dataPathOptions.isDirectOffered
    ? 'its RAM is not in a shared file at the destination'
    : 'the source did not offer the direct path';
  return { kind: 'stream', reason };
}
