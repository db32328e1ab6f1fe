/**
 * The queue of SWIM updates. Each is sent once to each neighbour, except the one that it came from.
 */
import type { Statement } from './types.ts';

/** The most updates in one message. The rest wait for the next. */
const STATEMENTS_MAX = 64;

export class Gossip {
  /** Unsent statements, by neighbour and member. A newer statement replaces the older. */
  #queuedUpdates = new Map<string, Map<string, Statement>>();

  setNeighbours(neighbours: readonly string[]): void {
    this.#queuedUpdates = new Map(
      neighbours.map((host) => [
        host,
        this.#queuedUpdates.get(host) ?? new Map<string, Statement>(),
      ]),
    );
  }

  /** Queues an update for every neighbour except `receivedFrom`. */
  add(statement: Statement, receivedFrom: string | null): void {
    for (const [neighbour, waiting] of this.#queuedUpdates) {
      if (neighbour !== receivedFrom) waiting.set(statement.member, statement);
    }
  }

  /** Drops a queued update that `neighbour` has just sent us, and so already knows. */
  dropKnownUpdate(neighbour: string, { member, health, incarnation }: Statement): void {
    const waiting = this.#queuedUpdates.get(neighbour);
    const queued = waiting?.get(member);
    if (queued?.incarnation === incarnation && queued.health === health) waiting?.delete(member);
  }

  get isEmpty(): boolean {
    for (const { size } of this.#queuedUpdates.values()) if (size > 0) return false;
    return true;
  }

  take(): readonly (readonly [neighbour: string, statements: readonly Statement[]])[] {
    const taken: [string, Statement[]][] = [];
    for (const [neighbour, waiting] of this.#queuedUpdates) {
      if (waiting.size === 0) continue;
      const statements = [...waiting.values()].slice(0, STATEMENTS_MAX);
      for (const { member } of statements) waiting.delete(member);
      taken.push([neighbour, statements]);
    }
    return taken;
  }
}
