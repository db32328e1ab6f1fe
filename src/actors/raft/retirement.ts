/**
 * Tells a voter that was removed from the Raft configuration when it may shut down. The voter
 * cannot see its own removal commit, because the leader has stopped replicating to it by then. See
 * `protocols/consensus/departure.ts`.
 */
import type { dwcp } from '#wire';
import { isJoint, isVoter } from '../../protocols/raft/configuration/configuration.ts';
import type { RaftStatus } from '../../protocols/raft/types.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';
import type { ReplicaOptions } from './options.ts';
import { replicaActorPath } from './wire.ts';

export class RemovedVoterRetirement {
  readonly #options: ReplicaOptions;
  readonly #status: () => RaftStatus;
  /** The voters of the last committed configuration that was seen here. */
  #lastCommittedVoters: ReadonlySet<number>;
  #mayShutDown = false;
  #isConfigUncommitted = false;

  constructor(options: ReplicaOptions, status: () => RaftStatus) {
    this.#options = options;
    this.#status = status;
    this.#lastCommittedVoters = options.log.restored.snapshot.configuration.voters;
  }

  /** The fields of the replica's status that concern its removal. */
  status(raft: RaftStatus): Pick<ReplicaStatus, 'vote' | 'isReconfiguring'> {
    this.#isConfigUncommitted = raft.configurationIndex > raft.commitIndex;
    const isReconfiguring = this.#isConfigUncommitted || isJoint(raft.configuration);
    const vote = this.#mayShutDown
      ? 'released'
      : isRemovalCommitted(raft, raft.id)
        ? 'none'
        : 'needed';
    return { vote, isReconfiguring };
  }

  /**
   * Call after log entries were applied. Returns true if a pending configuration change has now
   * committed, so that this replica's status has changed.
   */
  applied(): boolean {
    if (!this.#isConfigUncommitted) return false;
    const raft = this.#status();
    if (raft.configurationIndex > raft.commitIndex) return false;
    const { voters, votersOutgoing } = raft.configuration;
    for (const id of this.#lastCommittedVoters) this.release(id);
    this.#lastCommittedVoters = new Set([...voters, ...votersOutgoing]);
    return true;
  }

  /**
   * Tells replica `id` that it may shut down, if its removal is committed. Also called on each
   * message from it, because it may have been offline and missed the notice.
   */
  release(id: number): void {
    const { membershipMachine, group, send, self } = this.#options;
    const host = membershipMachine?.hosts.hostOf(id) ?? null;
    if (host === null || host === self || membershipMachine?.hosts.wasDismissed(host) !== true)
      return;
    if (!isRemovalCommitted(this.#status(), id)) return;
    const path = replicaActorPath(group);
    send(host, { from: path, to: path, raftHosts: { group, released: id } });
  }

  /**
   * Handles a peer's notice that this replica's removal is committed, and returns true if the
   * replica may now shut down. If a leader is known, only the leader's notice counts.
   */
  onRemovalNotice(from: number, { released }: dwcp.RaftHosts): boolean {
    if (!released || this.#mayShutDown) return false;
    const { id, leader } = this.#status();
    this.#mayShutDown = released === id && (leader ?? from) === from;
    return this.#mayShutDown;
  }
}

function isRemovalCommitted(
  { configuration, configurationIndex, commitIndex }: RaftStatus,
  id: number,
): boolean {
  return configurationIndex <= commitIndex && !isVoter(configuration, id);
}
