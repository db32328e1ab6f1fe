/**
 * The model of a QEMU 10 process: its core, its commands and its migrations. `test/qmp-behaviour/` compares it
 * with a real QEMU.
 */

import type { QmpArguments } from '../../../src/ports/vmm/process.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../src/util/errors.ts';
import { BLOCK_COMMANDS } from '../disk/block-commands.ts';
import { refusal } from '../disk/block-node.ts';
import { storageOf } from '../disk/storage.ts';
import type { Commands } from './command.ts';
import { commandsOf } from './commands.ts';
import { QemuCore } from './core.ts';
import { hasInactiveDisks, lockDisks } from './disk-locks.ts';
import type { Receiving } from './receiving.ts';
import type { Sending } from './sending.ts';
import { isOver } from './states.ts';

const COMMANDS_WITHOUT_STORAGE: ReadonlySet<string> = new Set(['query-status', 'query-migrate']);

export class SimQemu extends QemuCore {
  /** The latest migration in each direction. */
  sending: Sending | null = null;
  receiving: Receiving | null = null;
  readonly #commands: Commands = commandsOf(this);
  #hasAskedStorage = false;

  get hasUnsentDeviceState(): boolean {
    return this.sending?.hasUnsentDeviceState ?? false;
  }

  override get isStalled(): boolean {
    if (!this.block.isCutOff) return false;
    const isMigrating =
      this.runState === 'inmigrate' || (this.sending !== null && !isOver(this.sending.status));
    return isMigrating || this.#hasAskedStorage || storageOf(this.simHost).link.hangsMainLoops;
  }

  override whenThawed(work: () => void): void {
    super.whenThawed(work);
    if (this.isStalled) storageOf(this.simHost).link.whenOpen(() => this.runDeferredWork());
  }

  /** Answers a command that has just run, which has to wait if it needed the shared volume. */
  answer(send: () => void): void {
    if (this.isAlive && this.isStalled) this.whenThawed(send);
    else send();
  }

  /** Runs a command at once, as an operator's own monitor would. The process must be alive and not frozen. */
  run(name: string, args: QmpArguments = {}): Outcome<unknown> {
    try {
      this.catchUp();
      if (this.block.isCutOff && !COMMANDS_WITHOUT_STORAGE.has(name)) this.#awaitStorage();
      // QEMU drains all of its disks for a transaction, even an empty one.
      if (name === 'transaction') this.ram?.drain();
      // An old QEMU activates its disks for an export, even if that then fails.
      if (name === 'block-export-add' && this.isOld && hasInactiveDisks(this)) lockDisks(this);
      const blockCommand = BLOCK_COMMANDS.get(name);
      if (blockCommand !== undefined) return succeeded(blockCommand(this.block, args));
      const command = this.#commands[name];
      if (command === undefined) throw refusal(`The command ${name} has not been found`);
      return succeeded(command(args) ?? {});
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      return failed(refusal(`QEMU refused ${name}: ${error.message}`));
    }
  }

  #awaitStorage(): void {
    this.#hasAskedStorage = true;
    storageOf(this.simHost).link.whenOpen(() => {
      this.#hasAskedStorage = false;
    });
  }

  protected override touchedMissing(page: number): void {
    this.receiving?.requestPage(page);
  }

  protected override died(): void {
    this.sending?.close();
    this.receiving?.close();
    super.died();
  }
}
