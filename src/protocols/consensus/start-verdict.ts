/**
 * Judges a voter's start by what its peers know of its earlier starts. A voter on an emptied or restored data directory
 * has forgotten votes and entries that the others count on. The log refuses such a start too, but only with a quorum, to
 * which the voter would already have lent its vote.
 *
 * Every vote crosses a link, and every link begins with the peer's introduction. So a voter waits for nobody, and neither
 * a first bootstrap nor a restart of all hosts can block.
 */
import type { EngineName } from '../ownership/types.ts';
import { directoryIdOf } from '../ownership/upgrade.ts';
import { isOtherDirectory, type KnownStart } from './introduction.ts';
import { weakQuorumOf } from './quorum.ts';

export interface PastStart {
  readonly life: number;
  readonly nonce: string;
}

export interface OwnStart {
  readonly directoryId: string;
  readonly life: number;
  /** The last starts on this directory, with this one. */
  readonly history: readonly PastStart[];
}

/** The seat in which this host is about to vote. */
export interface OwnSeat {
  readonly number: number;
  readonly era: number;
  readonly engine: EngineName;
  readonly voters: readonly string[];
}

/** What `peer` says of this host. */
export interface Witness {
  readonly peer: string;
  readonly start: KnownStart;
}

export type StartVerdict =
  | { readonly type: 'vote' }
  /** The directory is outdated, but so is its era. The next era may have no seat for it, or a new one. */
  | { readonly type: 'abstain' }
  | { readonly type: 'halt'; readonly witness: Witness };

export function startVerdict(
  own: OwnStart,
  seat: OwnSeat | null,
  witnesses: readonly Witness[],
): StartVerdict {
  if (seat === null) return { type: 'vote' };
  // A witness that is behind may speak of an earlier host of this name.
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

/** Counting lives is not enough: a restored directory that starts often enough counts past the log. */
function isForgotten(start: KnownStart, own: OwnStart): boolean {
  if (start.life > own.life || isOtherDirectory(start, own.directoryId)) return true;
  return own.history.some(({ life, nonce }) => life === start.life && nonce !== start.nonce);
}

/** An emptied directory has a new key, and so no vote. It stays up, for the voters to accept that key. */
function countsUnderPbft({ peer, start }: Witness, own: OwnStart, seat: OwnSeat): boolean {
  return seat.voters.includes(peer) && directoryIdOf(start.nonce) === own.directoryId;
}
