/**
 * Each cluster counts its changes from a number of its own. So a position or a revision from another
 * cluster, such as the one whose backup was restored here, matches none of this one.
 */

const FNV_OFFSET = 0xcbf29ce484222325n;
const FNV_PRIME = 0x100000001b3n;
/** Far above the positions of a cluster that began before format 7, and counted from 1. */
const ORIGIN_MIN = 2 ** 48;
/** More than half of the safe integers stay free for changes and forced recoveries. */
const ORIGIN_BITS = 51;

export function originOf(clusterId: string): number {
  let hash = FNV_OFFSET;
  for (const character of clusterId)
    hash = BigInt.asUintN(ORIGIN_BITS, (hash ^ BigInt(character.charCodeAt(0))) * FNV_PRIME);
  return ORIGIN_MIN + Number(BigInt.asUintN(ORIGIN_BITS, hash));
}
