/**
 * The queue of SWIM updates. Each is sent once to each neighbour, except the one that it came from.
 */
import type { Statement } from './types.ts';

/** The most updates in one message. The rest wait for the next. */
const STATEMENTS_MAX = 64;

export class Gossip {
  /** Unsent statements, by neighbour and member. A newer statement replaces the older. */
  #waiting = new Map<string, Map<string, Statement>>();

  neighboursAre(neighbours: readonly string[]): void {
    this.#waiting = new Map(
      neighbours.map((host) => [host, this.#waiting.get(host) ?? new Map<string, Statement>()]),
    );
  }

  /** Queues an update for every neighbour except `heardFrom`. */
  add(statement: Statement, heardFrom: string | null): void {
    for (const [neighbour, waiting] of this.#waiting) {
      if (neighbour !== heardFrom) waiting.set(statement.member, statement);
    }
  }

  /** Drops a queued update that `neighbour` has just sent us, and so already knows. */
  knows(neighbour: string, { member, health, incarnation }: Statement): void {
    const waiting = this.#waiting.get(neighbour);
    const mine = waiting?.get(member);
    if (mine?.incarnation === incarnation && mine.health === health) waiting?.delete(member);
  }

  get isEmpty(): boolean {
    for (const { size } of this.#waiting.values()) if (size > 0) return false;
    return true;
  }

  take(): readonly (readonly [neighbour: string, statements: readonly Statement[]])[] {
    const taken: [string, Statement[]][] = [];
    for (const [neighbour, waiting] of this.#waiting) {
      if (waiting.size === 0) continue;
      const statements = [...waiting.values()].slice(0, STATEMENTS_MAX);
      for (const { member } of statements) waiting.delete(member);
      taken.push([neighbour, statements]);
    }
    return taken;
  }
}
