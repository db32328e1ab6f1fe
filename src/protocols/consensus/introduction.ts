/**
 * A host introduces itself on every link, before any other message: its cluster's identity, and the last start of each
 * voter as its log has it. From two introductions, both ends decide alone whether they are one cluster.
 *
 * A cluster has no identity until all its hosts have started, and a host that is behind may not know it yet. The voters'
 * data directories then tell two clusters apart: a second bootstrap needs an emptied directory, which has a new id.
 */
import { directoryIdOf } from '../ownership/upgrade.ts';

export interface KnownStart {
  readonly host: string;
  /** Within one era, a number stands for one data directory: a host that joins again gets another number. */
  readonly number: number;
  readonly era: number;
  readonly life: number;
  readonly nonce: string;
}

export interface Introduction {
  readonly identity: string | null;
  readonly directoryId: string;
  /** Former voters stay in the list, because an initial voter that was removed can still bootstrap again. */
  readonly starts: readonly KnownStart[];
}

export interface IntroducedHost extends Introduction {
  readonly host: string;
}

/** Far more voters than a cluster has in its life. */
export const KNOWN_STARTS_MAX = 128;

/** `known` itself if the log adds nothing to it, as while a restarted host applies old entries again. */
export function withNews(
  known: Introduction,
  identity: string | null,
  starts: readonly KnownStart[],
): Introduction {
  const newer = starts.filter((start) => isNewer(start, startOf(known, start.host)));
  if (newer.length === 0 && (identity === null || known.identity !== null)) return known;
  const kept = known.starts.filter(({ host }) => !newer.some((start) => start.host === host));
  return {
    identity: known.identity ?? identity,
    directoryId: known.directoryId,
    starts: [...kept, ...newer].slice(-KNOWN_STARTS_MAX),
  };
}

export function startOf({ starts }: Introduction, host: string): KnownStart | null {
  return starts.find((start) => start.host === host) ?? null;
}

/** Symmetric. False for a host that is only behind, and for one whose log has accepted nothing yet. */
export function areTwoClusters(a: IntroducedHost, b: IntroducedHost): boolean {
  if (a.identity !== null && b.identity !== null) return a.identity !== b.identity;
  if (livesElsewhere(a, b) || livesElsewhere(b, a)) return true;
  return a.starts.some((start) => {
    const other = startOf(b, start.host);
    const isSameSeat = other?.number === start.number && other.era === start.era;
    return isSameSeat && isOtherDirectory(other, directoryIdOf(start.nonce));
  });
}

/**
 * A log with an identity is ahead of every log of its cluster that has none. So it knows the directory of `host`, unless
 * the log that accepted this directory is another cluster's.
 */
function livesElsewhere(host: IntroducedHost, ahead: Introduction): boolean {
  const isAccepted = directoryIdOf(startOf(host, host.host)?.nonce ?? '') === host.directoryId;
  const known = startOf(ahead, host.host);
  return ahead.identity !== null && isAccepted && isOtherDirectory(known, host.directoryId);
}

/** False where either side is unknown, as for a start of an older release. */
export function isOtherDirectory(start: KnownStart | null, directoryId: string | null): boolean {
  const known = directoryIdOf(start?.nonce ?? '');
  return known !== null && directoryId !== null && known !== directoryId;
}

function isNewer(start: KnownStart, known: KnownStart | null): boolean {
  if (known === null) return true;
  const order = start.era - known.era || start.number - known.number || start.life - known.life;
  return order > 0;
}
