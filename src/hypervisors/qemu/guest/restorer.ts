/**
 * Restores QEMU's migration settings after a migration. The original values are saved in the run
 * directory before the first change, so that a restarted agent can restore them too.
 */

import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import { Phases, type Transitions } from '../../../protocols/phases.ts';
import {
  originalSettings,
  restoreSettings,
  settingsToSave,
} from '../../../protocols/qemu/source/saved-settings.ts';
import { ask } from '../../../protocols/vmm/dialogue.ts';
import { readSettings } from '../../../protocols/vmm/settings.ts';
import { isOver, migrationInfo } from '../../../protocols/vmm/status.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, runSteps, type Steps, tryCall } from '../../../util/steps.ts';
import { talk } from '../../vmm/run-dialogue.ts';
import type { QemuGuestParts } from './parts.ts';

/** `due`: dwcp's migration has ended, but QEMU's settings are not restored yet. */
type Phase = 'idle' | 'migrating' | 'due';

const TRANSITIONS: Transitions<Phase> = {
  idle: ['migrating'],
  migrating: ['migrating', 'due'],
  due: ['migrating', 'idle'],
};

export class Restorer {
  readonly #parts: QemuGuestParts;
  readonly #phases: Phases<Phase>;
  /**
   * True if a previous agent process died during a migration, and so may have left an NBD server
   * and dirty bitmaps in QEMU.
   */
  #isInherited: boolean;
  /**
   * Serialises saving and restoring, so that dwcp's own values are never saved as the operator's.
   */
  readonly #turns: (() => void)[] = [];

  constructor(parts: QemuGuestParts) {
    this.#parts = parts;
    this.#isInherited = parts.files.savedSettings() !== null;
    this.#phases = new Phases("QEMU's settings", TRANSITIONS, this.#isInherited ? 'due' : 'idle');
  }

  get isMigrating(): boolean {
    return this.#phases.is('migrating');
  }

  get isDue(): boolean {
    return this.#phases.is('due');
  }

  get isRestoring(): boolean {
    return this.isDue && this.#turns.length > 0;
  }

  /**
   * Reads the migration settings that the operator configured in QEMU, even while a migration has
   * replaced them with dwcp's own.
   */
  original(done: Completion<MigrationSettings>): void {
    this.#inTurn(this.#original(), done);
  }

  /**
   * Saves QEMU's migration settings; call it before changing any. On a destination, `source` holds
   * the source QEMU's original settings, which are restored here after the migration. Completes
   * with the settings that QEMU has now.
   */
  begin(source: MigrationSettings | null, done: Completion<MigrationSettings>): void {
    this.#phases.enter('migrating');
    this.#inTurn(this.#save(source), done);
  }

  /** Call when the migration has ended and this host owns the VM. */
  end(): void {
    if (this.isMigrating) this.#phases.enter('due');
  }

  /**
   * Puts back QEMU's original migration settings, if both dwcp's migration and QEMU's have ended.
   * Never fails: after an error, the next call tries again.
   */
  *restore(): Steps<void> {
    if (this.isDue) yield* tryCall<void>((done) => this.#inTurn(this.#restore(), done));
  }

  /**
   * Runs `trial`, a check that temporarily changes QEMU's state. During a migration the check is
   * skipped and counts as passed.
   */
  whileIdle(trial: (done: Completion<void>) => void, done: Completion<void>): void {
    this.#inTurn(this.#try(trial), done);
  }

  *#original(): Steps<MigrationSettings> {
    const { process, files } = this.#parts;
    return originalSettings(yield* talk(process, readSettings()), files.savedSettings());
  }

  *#save(source: MigrationSettings | null): Steps<MigrationSettings> {
    const { process, files } = this.#parts;
    const found = yield* talk(process, readSettings());
    files.saveSettings(settingsToSave(found, files.savedSettings(), source));
    return found;
  }

  *#restore(): Steps<void> {
    const { process, files, disks } = this.#parts;
    if (!this.isDue) return;
    // Check first, because in post-copy the VM runs long before QEMU's migration ends, and QEMU
    // would not refuse the change.
    const info = migrationInfo(yield* talk(process, ask('query-migrate')));
    if (!isOver(info) || !this.isDue) return;
    yield* talk(process, restoreSettings(files.savedSettings()));
    if (this.#isInherited) yield* call<void>((done) => disks.removeLeftovers(done));
    this.#isInherited = false;
    files.forgetSettings();
    if (this.isDue) this.#phases.enter('idle');
  }

  *#try(trial: (done: Completion<void>) => void): Steps<void> {
    if (!this.isMigrating) yield* call(trial);
  }

  #inTurn<T>(steps: Steps<T>, done: Completion<T>): void {
    const turn = (): void =>
      runSteps(this.#parts.clock, steps, (outcome) => {
        this.#turns.shift();
        this.#turns[0]?.();
        done(outcome);
      });
    if (this.#turns.push(turn) === 1) turn();
  }
}
