/**
 * Checks the replicas' applications and statuses: an index always holds the same command, each boot
 * executes an index at most once and in order, a term has one leader, and the commit index never
 * decreases.
 */
import type { Finding } from '../world/violation.ts';

/** A member's progress since it last booted. */
interface Boot {
  executed: number;
  commit: number;
}

export class GroupLog {
  /** The highest index that any member executed. */
  highestExecuted = 0;
  #finding: Finding | null = null;
  readonly #commands = new Map<number, string>();
  readonly #leaders = new Map<number, string>();
  readonly #boots = new Map<string, Boot>();

  check(): Finding | null {
    return this.#finding;
  }

  executed(member: string, bootCount: number, index: number, command: Uint8Array): void {
    const known = this.#commands.get(index);
    const bytes = Buffer.from(command).toString('latin1');
    if (known === undefined) this.#commands.set(index, bytes);
    else if (known !== bytes) this.#recordFinding(`${member} executed another command at ${index}`);
    const currentBoot = this.#boot(member, bootCount);
    if (index <= currentBoot.executed)
      this.#recordFinding(`${member} executed ${index} after ${currentBoot.executed}`);
    currentBoot.executed = index;
    this.highestExecuted = Math.max(this.highestExecuted, index);
  }

  /** The member restored its state from a snapshot. */
  restored(member: string, bootCount: number): void {
    this.#boot(member, bootCount);
  }

  leads(member: string, term: number): void {
    const known = this.#leaders.get(term);
    if (known === undefined) this.#leaders.set(term, member);
    else if (known !== member)
      this.#recordFinding(`${known} and ${member} both lead in term ${term}`);
  }

  committed(member: string, bootCount: number, commitIndex: number): void {
    const currentBoot = this.#boot(member, bootCount);
    if (commitIndex < currentBoot.commit) {
      this.#recordFinding(
        `the commit of ${member} went from ${currentBoot.commit} back to ${commitIndex}`,
      );
    }
    currentBoot.commit = commitIndex;
  }

  #boot(member: string, bootCount: number): Boot {
    const key = `${member}#${bootCount}`;
    let known = this.#boots.get(key);
    if (known === undefined) {
      known = { executed: 0, commit: 0 };
      this.#boots.set(key, known);
    }
    return known;
  }

  #recordFinding(message: string): void {
    this.#finding ??= { message };
  }
}
