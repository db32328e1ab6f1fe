/**
 * The queue of SWIM updates. Each is sent once to each neighbour, except the one that it came from.
 */
import type { MemberUpdate } from './types.ts';

/** The most updates in one message. The rest wait for the next. */
const UPDATES_PER_MESSAGE_MAX = 64;

export class GossipQueue {
  /** Unsent statements, by neighbour and member. A newer statement replaces the older. */
  #queuedUpdates = new Map<string, Map<string, MemberUpdate>>();

  setNeighbours(neighbours: readonly string[]): void {
    this.#queuedUpdates = new Map(
      neighbours.map((host) => [
        host,
        this.#queuedUpdates.get(host) ?? new Map<string, MemberUpdate>(),
      ]),
    );
  }

  /** Queues an update for every neighbour except `receivedFrom`. */
  add(statement: MemberUpdate, receivedFrom: string | null): void {
    for (const [neighbour, neighbourQueue] of this.#queuedUpdates) {
      if (neighbour !== receivedFrom) neighbourQueue.set(statement.member, statement);
    }
  }

  /** Drops a queued update that `neighbour` has just sent us, and so already knows. */
  dropKnownUpdate(neighbour: string, { member, health, incarnation }: MemberUpdate): void {
    const neighbourQueue = this.#queuedUpdates.get(neighbour);
    const queued = neighbourQueue?.get(member);
    if (queued?.incarnation === incarnation && queued.health === health)
      neighbourQueue?.delete(member);
  }

  get isEmpty(): boolean {
    for (const { size } of this.#queuedUpdates.values()) if (size > 0) return false;
    return true;
  }

  take(): readonly (readonly [neighbour: string, statements: readonly MemberUpdate[]])[] {
    const batches: [string, MemberUpdate[]][] = [];
    for (const [neighbour, neighbourQueue] of this.#queuedUpdates) {
      if (neighbourQueue.size === 0) continue;
      const statements = [...neighbourQueue.values()].slice(0, UPDATES_PER_MESSAGE_MAX);
      for (const { member } of statements) neighbourQueue.delete(member);
      batches.push([neighbour, statements]);
    }
    return batches;
  }
}
