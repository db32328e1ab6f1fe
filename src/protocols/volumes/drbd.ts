/** Judges whether every replica of a DRBD device that a host may open has all flushed writes. */

/** What this host's DRBD says of itself. */
export interface DrbdSettings {
  /** Of the kernel's module, such as `8.4.11`. Null if that is unknown. */
  readonly version: string | null;
  /** The output of `drbdsetup show`, which omits defaults. Null if that failed, or was not run. */
  readonly shown: string | null;
}

export function supportsQuorum(version: string | null): boolean {
  return !version?.startsWith('8.');
}

/**
 * Why a replica may fall behind and still be opened, or null if it cannot. Only the settings matter:
 * a resource that has lost its quorum confirms no write, and is promoted nowhere.
 */
export function drbdFlaw(minor: number, { version, shown }: DrbdSettings): string | null {
  if (!supportsQuorum(version)) return `DRBD ${version} has no quorum`;
  const hasDevice = new RegExp(`^\\s*device\\s.*\\bminor ${minor};`, 'm');
  const resource = shown?.split(/^resource /m).find((each) => hasDevice.test(each));
  if (resource === undefined) return '"drbdsetup show" does not tell whether it has a quorum';
  const quorum = /^\s*quorum\s+(\w+)/m.exec(resource)?.[1] ?? 'off';
  if (quorum === 'off') return 'its quorum is off';
  const nodeCount = 1 + (resource.match(/^\s*connection\s*\{/gm)?.length ?? 0);
  if (Number(quorum) <= nodeCount / 2)
    return `its quorum of ${quorum} is no majority of its ${nodeCount} nodes`;
  const protocol = /^\s*protocol\s+([AB])\b/m.exec(resource)?.[1];
  if (protocol === undefined) return null;
  return `its protocol ${protocol} confirms a write before the other disks have it`;
}
