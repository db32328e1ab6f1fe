/** Whether two writers have one volume, by its identity where both know it, and else by its names. */
import type { WrittenVolume } from '../../../ports/writers.ts';
import { areComparable, hasSameInode, overlaps } from '../../volumes/identity.ts';

export function isSameVolume(
  one: WrittenVolume,
  other: WrittenVolume,
  isSameHost: boolean,
): boolean {
  const haveLocalIds = one.localId !== undefined && other.localId !== undefined;
  if (haveLocalIds && one.localId === other.localId) return true;
  if (hasProbeOf(one, other) || hasProbeOf(other, one)) return true;
  const mayBeCommon = isSameHost || one.isShared || other.isShared;
  const isSameByName = mayBeCommon && !haveLocalIds && haveSameName(one, other);
  const [a, b] = [one.identity, other.identity];
  if (a === undefined || b === undefined || !areComparable(a, b)) return isSameByName;
  if (!hasSameInode(a, b)) return overlaps(a, b);
  // A clone of a file system keeps its inodes, so for two files these prove nothing.
  if (!a.isDevice && !b.isDevice) return isSameByName;
  return mayBeCommon || Boolean(a.inode?.bornNs && b.inode?.bornNs);
}

/** The first of `own` that must not be opened while `others` are written to. */
export function findConflict(
  own: readonly WrittenVolume[],
  others: readonly WrittenVolume[],
  isSameHost: boolean,
): WrittenVolume | undefined {
  return own.find((one) =>
    others.some(
      (other) => !(one.isShareable && other.isShareable) && isSameVolume(one, other, isSameHost),
    ),
  );
}

function haveSameName(one: WrittenVolume, other: WrittenVolume): boolean {
  const names = [other.location, other.realPath];
  if (!names.includes(one.location) && !names.includes(one.realPath ?? one.location)) return false;
  if (one.servers.length === 0 || other.servers.length === 0) return true;
  return one.servers.some((server) => other.servers.includes(server));
}

function hasProbeOf({ probes }: WrittenVolume, { identity }: WrittenVolume): boolean {
  return Boolean(identity?.probe && probes?.includes(identity.probe));
}
