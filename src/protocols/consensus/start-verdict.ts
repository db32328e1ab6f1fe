/**
 * Decides whether a starting voter may vote, from what its peers know of its earlier starts. A
 * voter whose data directory was wiped or restored from a backup has forgotten votes and entries
 * that others rely on. The log rejects such a start too, but that takes a quorum, in which this
 * voter might already have voted.
 *
 * Each peer reports what it knows during the link handshake, before any vote can cross that link.
 * So the check adds no waiting, and cannot block a bootstrap or a full cluster restart.
 */
import type { EngineName } from '../../ports/ownership/types.ts';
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

/**
 * This host's identity as a voter: its replica number, and the log and voter set it is valid for.
 */
export interface OwnSeat {
  readonly number: number;
  readonly era: number;
  readonly engine: EngineName;
  readonly voters: readonly string[];
}

/** A peer's report of the latest agent start of this host that it knows about. */
export interface Witness {
  readonly peer: string;
  readonly start: KnownStart;
}

export type StartVerdict =
  | { readonly type: 'vote' }
  /**
   * Keep running, but do not vote. The data directory is outdated, but the cluster has since moved
   * to a new log, in which this host may have a new replica number or no vote.
   */
  | { readonly type: 'abstain' }
  | { readonly type: 'halt'; readonly witness: Witness };

export function startVerdict(
  own: OwnStart,
  seat: OwnSeat | null,
  witnesses: readonly Witness[],
): StartVerdict {
  if (seat === null) return { type: 'vote' };
  // Collect the peers that know of an agent start which this data directory has forgotten. Ignore
  // other replica numbers and older logs: they may refer to an earlier host of this name.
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
 * Whether a peer knows of an agent start that this data directory has no record of. Boot counts
 * alone are not enough, because a restored backup that is started often enough catches up with the
 * count in the log. So each start's random nonce is compared too.
 */
function isForgotten(start: KnownStart, own: OwnStart): boolean {
  if (start.bootCount > own.bootCount || isOtherDirectory(start, own.directoryId)) return true;
  return own.history.some(
    ({ bootCount, nonce }) => bootCount === start.bootCount && nonce !== start.nonce,
  );
}

/**
 * Whether a peer's report can halt this host under PBFT. It must come from a voter and concern this
 * same data directory. A wiped directory has a new key, so its votes do not count anyway, and the
 * host must keep running so that the voters can accept the new key.
 */
function countsUnderPbft({ peer, start }: Witness, own: OwnStart, seat: OwnSeat): boolean {
  return seat.voters.includes(peer) && directoryIdOf(start.nonce) === own.directoryId;
}
