/**
 * A named step at which an agent under test dies or loses a connection. The test arms it by writing
 * a file while the agent runs. The agent removes the file when it triggers, so it fires only once.
 */
import { existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';

export interface FailPoint {
  /** Such as `before put fence`, `after send fenced`, `before incoming.resume`. */
  readonly step: string;
  readonly action: FailAction;
  /** How many times the step passes before the fail point triggers. */
  readonly skip: number;
  /**
   * The delay between reaching the step and the action, for faults in the middle of a long step.
   */
  readonly delayMs: number;
  /** The process to kill or stop. Defaults to the one that reached the step. */
  readonly pid?: number;
}

/** `stop` suspends the whole process with SIGSTOP until it is continued. */
export type FailAction = 'kill' | 'stop' | 'cutLink' | 'cutStream';

export function armFailPoint(path: string, failPoint: FailPoint): void {
  writeFileSync(`${path}.new`, JSON.stringify(failPoint));
  renameSync(`${path}.new`, path);
}

export function disarmFailPoint(path: string): void {
  rmSync(path, { force: true });
}

export function isArmed(path: string): boolean {
  return existsSync(path);
}

/** Called by an agent at each of its steps. */
export class FailPoints {
  readonly #path: string;
  readonly #act: (action: FailAction) => void;
  #armed = '';
  #passed = 0;

  constructor(path: string, act: (action: FailAction) => void) {
    this.#path = path;
    this.#act = act;
  }

  readonly reach = (step: string): void => {
    if (!existsSync(this.#path)) return;
    const text = readFileSync(this.#path, 'utf8');
    if (text !== this.#armed) this.#passed = 0;
    this.#armed = text;
    const {
      step: wanted,
      skip,
      delayMs,
      action,
      pid = process.pid,
    } = JSON.parse(text) as FailPoint;
    if (step !== wanted) return;
    this.#passed += 1;
    if (this.#passed !== skip + 1) return;
    if (delayMs > 0) setTimeout(() => this.#fail(action, pid), delayMs);
    else this.#fail(action, pid);
  };

  #fail(action: FailAction, pid: number): void {
    rmSync(this.#path, { force: true });
    // The same step may be armed again, and its skip count then starts over.
    this.#armed = '';
    if (action === 'kill') process.kill(pid, 'SIGKILL');
    else if (action === 'stop') process.kill(pid, 'SIGSTOP');
    else this.#act(action);
  }
}
