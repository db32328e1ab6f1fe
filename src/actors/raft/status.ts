/** The status of a replica, with hosts by name. */
import { hasMajority } from '../../protocols/consensus/quorum.ts';
import { isJoint, voterSetsOf } from '../../protocols/raft/configuration/configuration.ts';
import type { RaftStatus } from '../../protocols/raft/types.ts';
import { DwcpError } from '../../util/errors.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';
import type { ReplicaNumbers } from './numbers.ts';
import type { ReplicaOptions } from './options.ts';

/**
 * A voter is reported missing after this many election timeouts of silence. Without a leader, every
 * live voter sends or answers several vote requests in that time.
 */
const ELECTION_TIMEOUTS_UNTIL_MISSING = 8;

export class ReplicaStatusReporter {
  readonly #options: ReplicaOptions;
  readonly #replicaNumbers: ReplicaNumbers;
  readonly #lastContactUsByHost = new Map<string, number>();
  readonly #silenceMaxUs: number;

  constructor(options: ReplicaOptions, numbers: ReplicaNumbers, electionUs: number) {
    this.#options = options;
    this.#replicaNumbers = numbers;
    this.#silenceMaxUs = ELECTION_TIMEOUTS_UNTIL_MISSING * electionUs;
  }

  /** Null if this replica does not know which host has that number. */
  hostOf(id: number): string | null {
    return this.#replicaNumbers.hostOf(id);
  }

  recordContact(host: string, nowUs: number): void {
    this.#lastContactUsByHost.set(host, nowUs);
  }

  forgetContact(host: string): void {
    this.#lastContactUsByHost.delete(host);
  }

  status(
    raft: RaftStatus,
    phase: ReplicaStatus['phase'],
    waiting: { readonly count: number },
    nowUs: number,
  ): ReplicaStatus {
    const { group, self } = this.#options;
    const { configuration, leader } = raft;
    const hostNamesOf = (ids: Iterable<number>): readonly string[] =>
      [...new Set(ids)].map((id) => this.hostOf(id) ?? `replica ${id}`).sort();
    const voterSets = voterSetsOf(configuration);
    const voterNames = hostNamesOf(voterSets.flat());
    // In joint consensus the old voters still need a majority of their own. A new voter cannot stand
    // in for one of them yet, so it is not shown.
    const voters = isJoint(configuration) ? hostNamesOf(configuration.votersOutgoing) : voterNames;
    const expectsContactFromAllVoters =
      phase === 'running' && (leader === null || raft.role === 'leader');
    const missing = expectsContactFromAllVoters
      ? voterNames.filter((host) => this.#isHostUnreachable(host, nowUs))
      : [];
    return {
      group,
      self,
      phase,
      role: raft.role,
      term: raft.term,
      hasVoted: raft.vote !== null,
      leader: leader === null ? null : this.hostOf(leader),
      voters,
      missing,
      commitIndex: raft.commitIndex,
      appliedIndex: raft.appliedIndex,
      waitingProposalCount: waiting.count,
      problem: problemOf(phase, raft, voterSets.map(hostNamesOf), missing),
    };
  }

  #isHostUnreachable(host: string, nowUs: number): boolean {
    if (host === this.#options.self) return false;
    const lastContactUs = this.#lastContactUsByHost.get(host);
    return lastContactUs === undefined || nowUs - lastContactUs > this.#silenceMaxUs;
  }
}

export function haltedError(haltReason: string | null): DwcpError {
  return new DwcpError(
    'ERR_DWCP_STORAGE',
    haltReason ?? "this host's consensus service has stopped",
    {
      hint: 'Fix the disk and restart the agent. The other hosts continue as long as they have a quorum.',
    },
  );
}

function problemOf(
  phase: ReplicaStatus['phase'],
  raft: RaftStatus,
  voterSets: readonly (readonly string[])[],
  missing: readonly string[],
): string | null {
  if (phase === 'halted') return `this host's consensus service has stopped: ${raft.halted}`;
  if (phase === 'loading') return 'this host is still loading the cluster state from its disk';
  if (raft.leader !== null) return null;
  if (missing.length === 0) return 'no leader is elected yet';
  const unreachableText = `${missing.join(', ')} ${missing.length === 1 ? 'is' : 'are'} unreachable`;
  const isReachable = (host: string): boolean => !missing.includes(host);
  // During a change of voters, the old ones and the new ones each need a majority.
  const setWithoutQuorum = voterSets.find((voters) => !hasMajority(voters, isReachable));
  if (setWithoutQuorum === undefined) return `no leader is elected yet; ${unreachableText}`;
  const reachableCount = setWithoutQuorum.filter(isReachable).length;
  return `no quorum: ${unreachableText}, and ${reachableCount} of ${setWithoutQuorum.length} voters are not enough`;
}
