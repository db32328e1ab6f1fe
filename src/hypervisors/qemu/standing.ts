/**
 * The reason why a VM is stopped: its operator, its own shutdown or crash, or a move. dwcp resumes only a VM that a
 * move stopped. The reason is stored in the run directory for a restarted agent.
 */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { endMigration } from './migrate.ts';
import type { Qmp } from './qmp.ts';

export type Standing =
  /** No move controls the VM's run state. */
  | 'own'
  /** The VM was running during its move, and QEMU may stop the VM at the end. */
  | 'moving'
  /** dwcp stopped the VM, or the VM is arriving and has not run yet. */
  | 'stopped';

const NOTE = 'standing';
/** QEMU's words for a VM that its migration stopped. */
const BY_MIGRATION: ReadonlySet<string> = new Set(['finish-migrate', 'postmigrate']);
/** QEMU's states after a `stop` command from any client. `prelaunch` means that a reset followed. */
const BY_COMMAND: ReadonlySet<string> = new Set(['paused', 'prelaunch']);
/** A suspended VM counts as live, because `cont` leaves the VM asleep. */
const LIVE: ReadonlySet<string> = new Set(['running', 'suspended']);

export function noteStanding(runDirectory: string, standing: Standing): void {
  const path = join(runDirectory, NOTE);
  writeFileSync(`${path}.new`, standing, { mode: 0o600 });
  renameSync(`${path}.new`, path);
}

/** Earlier releases noted nothing, and woke every guest. */
export function readStanding(runDirectory: string): Standing {
  try {
    const text = readFileSync(join(runDirectory, NOTE), 'utf8');
    return text === 'own' || text === 'moving' ? text : 'stopped';
  } catch {
    return 'stopped';
  }
}

/** Ends QEMU's migration, and resumes the guest if the move stopped it. This host must own the guest. */
export async function giveBack(qmp: Qmp, runDirectory: string): Promise<void> {
  await endMigration(qmp);
  const standing = readStanding(runDirectory);
  const status = await queryStatus(qmp);
  const isOurs =
    (standing !== 'own' && BY_MIGRATION.has(status)) ||
    (standing === 'stopped' && BY_COMMAND.has(status));
  if (isOurs) await qmp.ask('cont');
}

/** Tracks whether a moving VM is stopped, and whether the move is the cause. */
export class Halt {
  readonly #qmp: Qmp;
  readonly #runDirectory: string;
  /** The VM was stopped outside the move, and must arrive stopped. */
  #isHeld = false;
  #isStopping = false;

  private constructor(qmp: Qmp, runDirectory: string) {
    this.#qmp = qmp;
    this.#runDirectory = runDirectory;
  }

  static async of(qmp: Qmp, runDirectory: string): Promise<Halt> {
    const halt = new Halt(qmp, runDirectory);
    halt.#hold(!LIVE.has(await queryStatus(qmp)));
    return halt;
  }

  get isHeld(): boolean {
    return this.#isHeld;
  }

  /** Rereads the state after a STOP or RESUME event. True when QEMU's migration stopped the VM. */
  async changed(): Promise<boolean> {
    if (this.#isStopping) return false;
    const status = await queryStatus(this.#qmp);
    if (BY_MIGRATION.has(status)) return true;
    if (!this.#isStopping) this.#hold(!LIVE.has(status));
    return false;
  }

  /** Stops the VM for the switchover. A VM that shuts down at that moment counts as held. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    if (this.#isHeld || BY_MIGRATION.has(await queryStatus(this.#qmp))) return;
    noteStanding(this.#runDirectory, 'stopped');
    await this.#qmp.ask('stop');
    const status = await queryStatus(this.#qmp);
    if (!BY_COMMAND.has(status) && !BY_MIGRATION.has(status)) this.#hold(!LIVE.has(status));
  }

  #hold(isHeld: boolean): void {
    this.#isHeld = isHeld;
    noteStanding(this.#runDirectory, isHeld ? 'own' : 'moving');
  }
}

async function queryStatus(qmp: Qmp): Promise<string> {
  return (await qmp.ask<{ readonly status: string }>('query-status')).status;
}
