/**
 * Decides whether a starting voter may vote, from what its peers know of its earlier starts. A
 * voter whose data directory was wiped or restored from a backup has forgotten votes and entries
 * that others rely on. The log rejects such a start too, but that takes a quorum, in which this
 * voter might already have voted.
 *
 * Every vote crosses a link, and every link begins with the peer's introduction. A voter therefore
 * never has to wait for this check, so it cannot block a bootstrap or a full cluster restart.
 */
import type { EngineName } from '../ownership/types.ts';
import { directoryIdOf } from '../ownership/upgrade.ts';
import { isOtherDirectory, type KnownStart } from './introduction.ts';
import { weakQuorumOf } from './quorum.ts';

export interface PastStart {
  readonly bootCount: number;
  readonly nonce: string;
}

export interface OwnStart {
  readonly directoryId: string;
  readonly bootCount: number;
  /** The most recent starts on this data directory, including the current one. */
  readonly history: readonly PastStart[];
}

/** The host number, era and voter set under which this host is about to vote. */
export interface OwnSeat {
  readonly number: number;
  readonly era: number;
  readonly engine: EngineName;
  readonly voters: readonly string[];
}

/** The latest start of this host that `peer` knows of. */
export interface Witness {
  readonly peer: string;
  readonly start: KnownStart;
}

export type StartVerdict =
  | { readonly type: 'vote' }
  /**
   * The data directory is outdated, but its era has ended too. In the next era this host may not be
   * a voter, or may have a new number.
   */
  | { readonly type: 'abstain' }
  | { readonly type: 'halt'; readonly witness: Witness };

export function startVerdict(
  own: OwnStart,
  seat: OwnSeat | null,
  witnesses: readonly Witness[],
): StartVerdict {
  if (seat === null) return { type: 'vote' };
  // A lagging peer may be reporting an earlier host that had the same name.
  const against = witnesses.filter(
    (witness) =>
      witness.start.number === seat.number &&
      witness.start.era >= seat.era &&
      isForgotten(witness.start, own) &&
      (seat.engine === 'raft' || countsUnderPbft(witness, own, seat)),
  );
  const needed = seat.engine === 'raft' ? 1 : weakQuorumOf(seat.voters.length);
  if (against.length < needed) return { type: 'vote' };
  const witness = against.find(({ start }) => start.era === seat.era);
  return witness === undefined || against.some(({ start }) => start.era > seat.era)
    ? { type: 'abstain' }
    : { type: 'halt', witness };
}

/**
 * Compares nonces as well as boot counts, because a restored directory that is started often enough
 * overtakes the count in the log.
 */
function isForgotten(start: KnownStart, own: OwnStart): boolean {
  if (start.bootCount > own.bootCount || isOtherDirectory(start, own.directoryId)) return true;
  return own.history.some(
    ({ bootCount, nonce }) => bootCount === start.bootCount && nonce !== start.nonce,
  );
}

/**
 * Under PBFT a wiped directory has a new key, so its votes do not count anyway. The host keeps
 * running so that the voters can accept the new key.
 */
function countsUnderPbft({ peer, start }: Witness, own: OwnStart, seat: OwnSeat): boolean {
  return seat.voters.includes(peer) && directoryIdOf(start.nonce) === own.directoryId;
}
