/**
 * The census of QEMU guests. Only their agent can query them, so this reads the counter that their
 * firmware prints on the serial port.
 */
import { statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import type { Census, GuestAccount, SeenGuest } from './census.ts';
import { guestProcesses, isFrozen } from './processes.ts';

export class QemuCensus implements Census {
  readonly #directory: string;
  readonly #watch: TickWatch;

  constructor(directory: string, dataDirs: readonly string[]) {
    this.#directory = directory;
    this.#watch = new TickWatch(dataDirs);
  }

  async take(): Promise<readonly SeenGuest[]> {
    return guestProcesses('qemu-system').flatMap(({ pid, args }) => {
      const qmp = args.find((arg) => arg.startsWith(`unix:${this.#directory}/`));
      const socketPath = qmp?.slice('unix:'.length).split(',')[0];
      if (socketPath === undefined) return [];
      const node = socketPath.slice(this.#directory.length + 1).split('/')[0] ?? '';
      return [{ node, pid, socketPath, state: stateOf(pid, socketPath) }];
    });
  }

  async account(): Promise<GuestAccount> {
    return this.#watch.report();
  }

  async resetGap(): Promise<void> {
    await this.#watch.ready();
    this.#watch.reset();
  }

  /** Two copies of one guest would count the same numbers, so a number would appear twice. */
  async splitBrain(): Promise<string | null> {
    return this.#watch.fault;
  }

  close(): void {
    this.#watch.close();
  }
}

/** A guest that has arrived but was not resumed has printed nothing yet. */
function stateOf(pid: number, socketPath: string): SeenGuest['state'] {
  if (isFrozen(pid)) return 'frozen';
  const serial = statSync(join(dirname(socketPath), 'serial'), { throwIfNoEntry: false });
  return (serial?.size ?? 0) > 0 ? 'running' : 'paused';
}
