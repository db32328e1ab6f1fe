/** Hashes of host names. They are part of the protocol: all hosts have to compute the same. */

/**
 * An unsigned 32-bit hash: FNV-1a, then a finalizer to spread similar names. Each `salt` orders the
 * names differently.
 */
export function nameHash(host: string, salt: number): number {
  let hash = 0x811c9dc5 ^ Math.imul(salt, 0x9e3779b1);
  for (let at = 0; at < host.length; at += 1) {
    hash = Math.imul(hash ^ host.charCodeAt(at), 0x01000193);
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0x21f0aaad);
  hash = Math.imul(hash ^ (hash >>> 15), 0x735a2d97);
  return (hash ^ (hash >>> 15)) >>> 0;
}

/**
 * Hashes a host name together with a safe integer. Hosts compare their per-host tables through
 * checksums that are sums of these hashes.
 */
export function hashNameAndCount(host: string, count: number): number {
  return nameHash(host, nameHash(host, Math.floor(count / 2 ** 32)) ^ count);
}
