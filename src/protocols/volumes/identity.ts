/**
 * Compares volumes across hosts. Sharing a volume needs proof that it is the same, and overwriting
 * one needs proof that it is not. Between the two, nothing is known.
 */
import type { FoundVolume, VolumeIdentity } from '../../ports/volumes.ts';

export const VERDICTS = ['same', 'different', 'unknown', 'missing'] as const;
export type Verdict = (typeof VERDICTS)[number];

/** Whether this host's volume is the one that another host has identified. */
export function compareVolumeIdentity(
  remoteIdentity: VolumeIdentity,
  foundVolume: FoundVolume | null,
): Verdict {
  if (foundVolume === null) return 'missing';
  const { identity: localIdentity, probes } = foundVolume;
  if (remoteIdentity.probe !== null && probes !== null)
    return probes.includes(remoteIdentity.probe) ? 'same' : 'different';
  if (anyNamePairMatches(remoteIdentity, localIdentity, (a, b) => a === b)) return 'same';
  // A gateway gives a volume another kind of name, such as a WWID for an image of Ceph.
  if (anyNamePairMatches(remoteIdentity, localIdentity, (a, b) => schemeOf(a) === schemeOf(b)))
    return 'different';
  if (hasSameInode(remoteIdentity, localIdentity)) return 'unknown';
  const hasDifferentInode = remoteIdentity.inode !== null && localIdentity.inode !== null;
  return hasDifferentInode || remoteIdentity.isDevice !== localIdentity.isDevice
    ? 'different'
    : 'unknown';
}

/**
 * Whether a volume that a running VM has open has lost its probe, or moved to other disks. Another
 * file under its path, as after a lost mount, must not take its place in the log.
 */
export function needsIdentityRenewal(
  knownIdentity: VolumeIdentity,
  foundVolume: FoundVolume | null,
  localId?: string,
): boolean {
  if (foundVolume === null || compareVolumeIdentity(knownIdentity, foundVolume) !== 'different')
    return false;
  if (!knownIdentity.isDevice && foundVolume.localId === localId) return true;
  const lvmVolumeNameOf = (name: string): string | undefined => /\/LVM-[^/]*$/.exec(name)?.[0];
  const isSameLvmVolume = (a: string, b: string): boolean =>
    (lvmVolumeNameOf(a) ?? a) === lvmVolumeNameOf(b);
  return (
    hasSameInode(knownIdentity, foundVolume.identity) ||
    anyNamePairMatches(knownIdentity, foundVolume.identity, isSameLvmVolume)
  );
}

/** Whether the identities point at the same bytes, as those of a disk and its partition do. */
export function overlaps(one: VolumeIdentity, other: VolumeIdentity): boolean {
  const isWithin = (part: string, whole: string): boolean => `${part}/`.startsWith(`${whole}/`);
  return (
    hasSameInode(one, other) ||
    anyNamePairMatches(one, other, (a, b) => isWithin(a, b) || isWithin(b, a))
  );
}

/**
 * Whether a target may be the volume that the log knows as `used`. Unrelated file systems have equal
 * inode numbers, so without birth times a probe decides, or else dwcp's own record of the target.
 */
export function mayBeUsedVolume(
  target: FoundVolume,
  used: VolumeIdentity,
  isForeign: boolean,
): boolean {
  const { identity } = target;
  const matchesByInodeOnly =
    hasSameInode(used, identity) && !(used.inode?.bornNs && identity.inode?.bornNs);
  if (!matchesByInodeOnly) return overlaps(used, identity);
  const verdict = compareVolumeIdentity(used, target);
  return verdict === 'unknown' ? isForeign : verdict === 'same';
}

/** Two such volumes are distinct unless they overlap. A file or a Ceph image may be exported as a LUN. */
export function areComparable(one: VolumeIdentity, other: VolumeIdentity): boolean {
  const haveInodes = one.inode !== null && other.inode !== null;
  return haveInodes || anyNamePairMatches(one, other, (a, b) => schemeOf(a) === schemeOf(b));
}

export function hasStorageIdentity({ issued, inode }: VolumeIdentity): boolean {
  return issued.length > 0 || inode !== null;
}

export function hasSameInode({ inode: a }: VolumeIdentity, { inode: b }: VolumeIdentity): boolean {
  if (a === null || b === null || a.number !== b.number) return false;
  // An NFS client may not learn the birth time that its server knows.
  return a.bornNs === null || b.bornNs === null || a.bornNs === b.bornNs;
}

function anyNamePairMatches(
  one: VolumeIdentity,
  other: VolumeIdentity,
  match: (a: string, b: string) => boolean,
): boolean {
  return one.issued.some((a) => other.issued.some((b) => match(a, b)));
}

function schemeOf(name: string): string {
  return name.slice(0, name.indexOf(':'));
}
