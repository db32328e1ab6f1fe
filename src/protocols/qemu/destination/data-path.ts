/** The destination's choice of how a VM's memory arrives. */

/** The source's wishes for how the VM's RAM is transferred. */
export interface DataPathOptions {
  readonly isDirectOffered: boolean;
  readonly mayPostcopy: boolean;
  /** Whether the source sent a key for page digests. Older releases send none. */
  readonly hasDigestKey: boolean;
}

/** What the launched QEMU and its host can do. */
export interface PathAbilities {
  readonly hasSharedRam: boolean;
  readonly hasRoomToStage: boolean;
}

export type DestinationPath =
  /** Pages are written into QEMU's shared RAM, and QEMU's stream carries only the device state. */
  | { readonly kind: 'direct'; readonly reason: null }
  /**
   * QEMU loads its migration stream. The source may send the pages separately, into a staging
   * buffer.
   */
  | { readonly kind: 'staged'; readonly reason: string }
  /** QEMU loads its stream as the source's QEMU wrote it. */
  | { readonly kind: 'whole'; readonly reason: string };

/**
 * Whether the source may also send QEMU's stream over a dedicated connection. In post-copy QEMU must
 * load each page itself, to know which it has. A source without a digest key is too old to do it.
 */
export function takesConnection(path: DestinationPath, wishes: DataPathOptions): boolean {
  return path.kind !== 'direct' && !wishes.mayPostcopy && wishes.hasDigestKey;
}

/** What is known of an incoming VM before its QEMU starts. */
export interface EarlyFacts {
  /** The source waits for `started`, and the RAM can be filled while QEMU starts. */
  readonly mayFillEarly: boolean;
  /** An earlier attempt's QEMU is still here, or disks are copied. Both need a QEMU at once. */
  readonly needsQemu: boolean;
}

/** Whether pages are accepted on the direct path before the destination QEMU has started. */
export function receivesEarly(wishes: DataPathOptions, facts: EarlyFacts): boolean {
  if (!facts.mayFillEarly || facts.needsQemu) return false;
  const abilities = { hasSharedRam: true, hasRoomToStage: false };
  return chooseDestinationPath(wishes, abilities).kind === 'direct';
}

export function chooseDestinationPath(
  wishes: DataPathOptions,
  abilities: PathAbilities,
): DestinationPath {
  if (wishes.mayPostcopy) return { kind: 'whole', reason: "post-copy needs QEMU's own stream" };
  if (wishes.isDirectOffered && abilities.hasSharedRam) return { kind: 'direct', reason: null };
  const reason = wishes.isDirectOffered
    ? 'its RAM is not in a shared file at the destination'
    : 'the source did not offer the direct path';
  if (!abilities.hasRoomToStage) {
    return {
      kind: 'whole',
      reason: `${reason}, and the destination has no free memory to buffer pages`,
    };
  }
  // A source without a digest key runs an older release. It identifies its final pages by CRC,
  // which cannot prove that they have arrived, so its pages must stay inside QEMU's stream.
  if (!wishes.hasDigestKey) {
    return { kind: 'whole', reason: `${reason}, and the source's release cannot stage pages` };
  }
  return { kind: 'staged', reason };
}
