/**
 * The member speaks for this host: a follower until the host has a vote, then a replica. Both run
 * while the replica catches up with the log, and each gets its own messages.
 */

import type { ActorRef, TellResult } from '../../host/system.ts';
import type { ReplicaMessage } from '../messages.ts';

export class Member implements ActorRef<ReplicaMessage> {
  readonly path = '/member';
  readonly incarnation = 0;
  readonly #links = new Set<string>();
  #speaker: ActorRef<ReplicaMessage>;
  /** A replica that has no vote yet. */
  #learner: ActorRef<ReplicaMessage> | null = null;

  constructor(speaker: ActorRef<ReplicaMessage>) {
    this.#speaker = speaker;
  }

  tell(message: ReplicaMessage): TellResult {
    if (message.type === 'linkUp') this.#links.add(message.peer);
    if (message.type === 'linkDown') this.#links.delete(message.peer);
    if (message.type === 'linkUp' || message.type === 'linkDown') {
      this.#learner?.tell(message);
      return this.#speaker.tell(message);
    }
    const isForFollower =
      message.type !== 'envelope' || !(message.envelope.raftMessage ?? message.envelope.raftHosts);
    return (isForFollower ? this.#speaker : (this.#learner ?? this.#speaker)).tell(message);
  }

  learns(replica: ActorRef<ReplicaMessage>): void {
    this.#learner = replica;
    for (const peer of this.#links) replica.tell({ type: 'linkUp', peer });
  }

  /** The learner has its vote. Returns who spoke until now, to be stopped. */
  votes(): ActorRef<ReplicaMessage> {
    const before = this.#speaker;
    this.#speaker = this.#learner ?? before;
    this.#learner = null;
    return before;
  }
}
