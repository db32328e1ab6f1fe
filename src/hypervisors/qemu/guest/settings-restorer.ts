/**
 * Restores QEMU's migration settings after a migration. The original values are saved in the run
 * directory before the first change, so that a restarted agent can restore them too.
 */

import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import { PhaseMachine, type Transitions } from '../../../protocols/phases.ts';
import {
  originalSettings,
  restoreSettings,
  settingsToSave,
} from '../../../protocols/qemu/source/saved-settings.ts';
import { runCommand } from '../../../protocols/vmm/qmp-sequence.ts';
import { readMigrationSettings } from '../../../protocols/vmm/settings.ts';
import { isMigrationOver, parseMigrationInfo } from '../../../protocols/vmm/status.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, mayRunLater, runSteps, type Steps, tryCall } from '../../../util/steps.ts';
import { qmpSequenceSteps } from '../../vmm/run-qmp-sequence.ts';
import type { QemuGuestDependencies } from './dependencies.ts';

/** `due`: dwcp's migration has ended, but QEMU's settings are not restored yet. */
type Phase = 'idle' | 'migrating' | 'due';

const TRANSITIONS: Transitions<Phase> = {
  idle: ['migrating'],
  migrating: ['migrating', 'due'],
  due: ['migrating', 'idle'],
};

export class MigrationSettingsRestorer {
  readonly #dependencies: QemuGuestDependencies;
  readonly #phases: PhaseMachine<Phase>;
  /**
   * True if a previous agent process died during a migration, and so may have left an NBD server
   * and dirty bitmaps in QEMU.
   */
  #mayHaveCrashLeftovers: boolean;
  /**
   * Serialises saving and restoring, so that dwcp's own values are never saved as the operator's.
   */
  readonly #serialTaskQueue: (() => void)[] = [];

  constructor(dependencies: QemuGuestDependencies) {
    this.#dependencies = dependencies;
    this.#mayHaveCrashLeftovers = dependencies.files.savedMigrationSettings() !== null;
    this.#phases = new PhaseMachine(
      "QEMU's settings",
      TRANSITIONS,
      this.#mayHaveCrashLeftovers ? 'due' : 'idle',
    );
  }

  get isMigrating(): boolean {
    return this.#phases.is('migrating');
  }

  get isDue(): boolean {
    return this.#phases.is('due');
  }

  get isRestoring(): boolean {
    return this.isDue && this.#serialTaskQueue.length > 0;
  }

  /**
   * Reads the migration settings that the operator configured in QEMU, even while a migration has
   * replaced them with dwcp's own.
   */
  readOriginalSettings(done: Completion<MigrationSettings>): void {
    this.#runSerialized(this.#readOriginalSettings(), done);
  }

  /**
   * Saves QEMU's migration settings; call it before changing any. On a destination, `source` holds
   * the source QEMU's original settings, which are restored here after the migration. Completes
   * with the settings that QEMU has now.
   */
  begin(source: MigrationSettings | null, done: Completion<MigrationSettings>): void {
    this.#phases.enter('migrating');
    this.#runSerialized(this.#save(source), done);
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
    if (this.isDue) yield* tryCall<void>((done) => this.#runSerialized(this.#restore(), done));
  }

  /**
   * Runs `stateChangingCheck`, a check that temporarily changes QEMU's state. During a migration
   * the check is skipped and counts as passed.
   */
  runUnlessMigrating(
    stateChangingCheck: (done: Completion<void>) => void,
    done: Completion<void>,
  ): void {
    this.#runSerialized(this.#runUnlessMigrating(stateChangingCheck), done);
  }

  *#readOriginalSettings(): Steps<MigrationSettings> {
    const { process, files } = this.#dependencies;
    return originalSettings(
      yield* qmpSequenceSteps(process, readMigrationSettings()),
      files.savedMigrationSettings(),
    );
  }

  *#save(source: MigrationSettings | null): Steps<MigrationSettings> {
    const { process, files } = this.#dependencies;
    const currentSettings = yield* qmpSequenceSteps(process, readMigrationSettings());
    files.saveMigrationSettings(
      settingsToSave(currentSettings, files.savedMigrationSettings(), source),
    );
    return currentSettings;
  }

  *#restore(): Steps<void> {
    const { process, files, disks } = this.#dependencies;
    if (!this.isDue) return;
    // Check first, because in post-copy the VM runs long before QEMU's migration ends, and QEMU
    // would not refuse the change.
    const info = parseMigrationInfo(yield* qmpSequenceSteps(process, runCommand('query-migrate')));
    if (!isMigrationOver(info) || !this.isDue) return;
    yield* qmpSequenceSteps(process, restoreSettings(files.savedMigrationSettings()));
    if (this.#mayHaveCrashLeftovers) yield* call<void>((done) => disks.removeLeftovers(done));
    this.#mayHaveCrashLeftovers = false;
    files.forgetMigrationSettings();
    if (this.isDue) this.#phases.enter('idle');
  }

  *#runUnlessMigrating(stateChangingCheck: (done: Completion<void>) => void): Steps<void> {
    if (!this.isMigrating) yield* call(stateChangingCheck);
  }

  #runSerialized<T>(steps: Steps<T>, done: Completion<T>): void {
    mayRunLater(steps);
    const runQueuedSteps = (): void =>
      runSteps(this.#dependencies.clock, steps, (outcome) => {
        this.#serialTaskQueue.shift();
        this.#serialTaskQueue[0]?.();
        done(outcome);
      });
    if (this.#serialTaskQueue.push(runQueuedSteps) === 1) runQueuedSteps();
  }
}
