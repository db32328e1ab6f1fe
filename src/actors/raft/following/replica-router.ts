/**
 * Routes this host's consensus messages. A non-voting host runs a follower actor, which only copies
 * the log, and a voter runs a Raft replica. While a host is catching up to become a voter, both
 * actors run and each gets its own kind of message.
 */

import type { ActorRef, TellResult } from '../../host/system.ts';
import type { ReplicaMessage } from '../messages.ts';

export class ReplicaRouter implements ActorRef<ReplicaMessage> {
  readonly path = '/member';
  readonly incarnation = 0;
  readonly #linkedPeers = new Set<string>();
  #activeReplica: ActorRef<ReplicaMessage>;
  /** A replica that has no vote yet. */
  #learner: ActorRef<ReplicaMessage> | null = null;

  constructor(activeReplica: ActorRef<ReplicaMessage>) {
    this.#activeReplica = activeReplica;
  }

  tell(message: ReplicaMessage): TellResult {
    if (message.type === 'linkUp') this.#linkedPeers.add(message.peer);
    if (message.type === 'linkDown') this.#linkedPeers.delete(message.peer);
    if (message.type === 'linkUp' || message.type === 'linkDown') {
      this.#learner?.tell(message);
      return this.#activeReplica.tell(message);
    }
    const isForFollower =
      message.type !== 'envelope' || !(message.envelope.raftMessage ?? message.envelope.raftHosts);
    return (isForFollower ? this.#activeReplica : (this.#learner ?? this.#activeReplica)).tell(
      message,
    );
  }

  setLearner(replica: ActorRef<ReplicaMessage>): void {
    this.#learner = replica;
    for (const peer of this.#linkedPeers) replica.tell({ type: 'linkUp', peer });
  }

  /** Called when the learner becomes a voter. Returns the follower, which the caller must stop. */
  promoteLearner(): ActorRef<ReplicaMessage> {
    const before = this.#activeReplica;
    this.#activeReplica = this.#learner ?? before;
    this.#learner = null;
    return before;
  }
}
