/**
 * Routes this host's consensus messages: to its follower until it is a voter, then to its replica.
 * While the replica catches up as a learner, both run and each gets its own kind of message.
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

  /** Called when the learner becomes a voter. Returns the follower, which the caller must stop. */
  votes(): ActorRef<ReplicaMessage> {
    const before = this.#speaker;
    this.#speaker = this.#learner ?? before;
    this.#learner = null;
    return before;
  }
}
