/**
 * The records in a VM's run directory, which a restarted agent needs. A VM may run for years, so
 * those of every release are given today's shape as they are read.
 */

import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { GuestReference } from '../../ports/hypervisor.ts';
import type { SavedMigrationSettings } from '../../ports/qemu/guest.ts';
import type { RunDirectory } from '../../ports/qemu/launch.ts';
import { monitorsSchema } from '../../ports/qemu/process-setup.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import { type PauseCause, settingsSchema } from '../../ports/vmm/process.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Parsed } from '../../util/input/json.ts';
import { PARSE_OPTIONS } from '../../util/input/validate.ts';
import { attempt } from '../../util/steps.ts';
import {
  listRecordFiles,
  type RecordRead,
  readRecordFile,
  valueIfPresent,
} from '../host/record-file.ts';
import { fileChangeStampOf, REAL_RECORD_FILES } from '../host/records.ts';
import { guestsDirectory } from '../vmm/run-directory.ts';

/** What a restarted agent must know about a VM, and could not ask a frozen QEMU. */
export type QemuRecord = Parsed<typeof recordSchema>;

const recordSchema = z.object({
  qmpPath: z.string(),
  memoryBytes: z.number().int().positive(),
  machine: z.record(z.string(), z.string()),
  args: z.array(z.string()),
  sharedDisks: z.array(z.string()),
  /** The QEMU monitors that are meant for operators. */
  monitors: monitorsSchema.default([]),
  /** False if migrations may have changed QEMU's settings without saving them. See `upgrade`. */
  restoresSettings: z.boolean().default(false),
  /** The pid file that the agent writes for a VM that has arrived. */
  pidFile: z.string().optional(),
});

const GUEST_RECORD_FILE = 'guest.json';
const RELEASED_RECORD_FILE = 'released.json';
const NOT_ORPHAN_MARKER_FILE = 'protected';
export const PAUSE_CAUSE_FILE = 'standing';
const SAVED_SETTINGS_FILE = 'settings.json';

/** The records in one run directory. */
export class RunDirectoryRecords {
  readonly directory: string;
  readonly #files: RecordFiles;

  constructor(directory: string, files: RecordFiles = REAL_RECORD_FILES) {
    this.directory = directory;
    this.#files = files;
  }

  /** Absent for a QEMU that was started, but never became a guest. */
  guest(): RecordRead<QemuRecord> {
    return this.#read(GUEST_RECORD_FILE, parseRecord);
  }

  /**
   * The record of a VM that is no longer managed. Adopting it again needs the original arguments,
   * which the process no longer shows.
   */
  released(): RecordRead<QemuRecord> {
    return this.#read(RELEASED_RECORD_FILE, parseRecord);
  }

  /** Only for records on the host's own file system. */
  guestRecordVersion(): string {
    return fileChangeStampOf(this.#path(GUEST_RECORD_FILE));
  }

  writeGuestRecord(record: QemuRecord): void {
    this.#files.write(this.#path(GUEST_RECORD_FILE), JSON.stringify(record));
  }

  /**
   * Marks migration settings that nobody saved as needing a reset. Errors are ignored, because a
   * full disk must not keep a VM from being managed. The next agent tries again.
   */
  upgrade(record: QemuRecord): void {
    if (record.restoresSettings) return;
    attempt(() => {
      if (this.savedMigrationSettings() === null) this.saveMigrationSettings('unknown');
      this.writeGuestRecord({ ...record, restoresSettings: true });
    });
  }

  /** The directory holds QEMU's socket, so it stays while QEMU is alive. */
  release(): void {
    this.#files.rename(this.#path(GUEST_RECORD_FILE), this.#path(RELEASED_RECORD_FILE));
  }

  undoRelease(): void {
    this.#files.rename(this.#path(RELEASED_RECORD_FILE), this.#path(GUEST_RECORD_FILE));
  }

  markManaged(): void {
    this.#files.write(this.#path(NOT_ORPHAN_MARKER_FILE), '');
  }

  /**
   * What decides whether the directory is an orphan's. `liveSocket` is the QMP socket of a living
   * QEMU that was started from it, which identifies that QEMU also without a record.
   */
  describe(liveSocket: string | null): Omit<RunDirectory, 'destroy'> {
    const read = this.guest();
    const socketPath = valueIfPresent(read)?.qmpPath ?? liveSocket;
    const hasProtectionMarker = [NOT_ORPHAN_MARKER_FILE, RELEASED_RECORD_FILE].some(
      (name) => this.#read(name, String).type !== 'absent',
    );
    // An adopted QEMU has its socket elsewhere, and a failed read of its record may succeed later.
    // Damaged content is usual after a power loss.
    const mightBeAdoptedQemu = read.type === 'unreadable' && read.error.errno !== null;
    return {
      socketPath,
      isProtected: liveSocket === null ? mightBeAdoptedQemu : hasProtectionMarker,
    };
  }

  /** Without a record the VM is resumed, as it was before causes were recorded. */
  pauseCause(): PauseCause {
    const read = this.#read(PAUSE_CAUSE_FILE, String);
    if (read.type === 'absent') return 'stopped';
    const cause = valueIfPresent(read);
    // `moving` undoes only a pause that QEMU itself attributes to a migration.
    return cause === 'own' || cause === 'stopped' ? cause : 'moving';
  }

  recordPauseCause(cause: PauseCause): void {
    // Replacing a file can take milliseconds, and the switchover mostly repeats the same cause.
    if (valueIfPresent(this.#read(PAUSE_CAUSE_FILE, String)) === cause) return;
    this.#files.write(this.#path(PAUSE_CAUSE_FILE), cause);
  }

  savedMigrationSettings(): SavedMigrationSettings | null {
    const read = this.#read(SAVED_SETTINGS_FILE, (text) =>
      settingsSchema.parse(JSON.parse(text), PARSE_OPTIONS),
    );
    return read.type === 'unreadable' ? 'unknown' : valueIfPresent(read);
  }

  saveMigrationSettings(settings: SavedMigrationSettings): void {
    this.#files.write(this.#path(SAVED_SETTINGS_FILE), JSON.stringify(settings));
  }

  forgetMigrationSettings(): void {
    this.#files.remove(this.#path(SAVED_SETTINGS_FILE));
  }

  #read<T>(name: string, parse: (text: string) => T): RecordRead<T> {
    return readRecordFile(this.#files, this.#path(name), parse);
  }

  #path(name: string): string {
    return join(this.directory, name);
  }
}

export interface RecordedQemu {
  readonly run: RunDirectoryRecords;
  readonly record: QemuRecord;
}

/** The run directories of one data directory. Each method throws if they cannot be listed. */
export class QemuRunDirectories {
  readonly #directory: string;
  readonly #files: RecordFiles;

  static in(dataDir: string): QemuRunDirectories {
    return new QemuRunDirectories(guestsDirectory(dataDir), REAL_RECORD_FILES);
  }

  constructor(directory: string, files: RecordFiles) {
    this.#directory = directory;
    this.#files = files;
  }

  runs(): readonly RunDirectoryRecords[] {
    return listRecordFiles(this.#files, this.#directory).map(
      (name) => new RunDirectoryRecords(join(this.#directory, name), this.#files),
    );
  }

  listReadableRecords(): readonly RecordedQemu[] {
    return this.runs().flatMap((run) => {
      const record = valueIfPresent(run.guest());
      return record === null ? [] : { run, record };
    });
  }

  find(qmpPath: string, kind: 'guest' | 'released' = 'guest'): RecordedQemu | null {
    // A QEMU that dwcp started has its socket in its run directory, so that is read first.
    const socketDirectory = dirname(qmpPath);
    const rank = (run: RunDirectoryRecords): number => (run.directory === socketDirectory ? 0 : 1);
    for (const run of this.runs().toSorted((one, other) => rank(one) - rank(other))) {
      const record = valueIfPresent(run[kind]());
      if (record?.qmpPath === qmpPath) return { run, record };
    }
    return null;
  }

  /** Finds a QEMU of an earlier agent. Only a process that is gone gives null. */
  recover(reference: GuestReference, isAlive: boolean): RecordedQemu | null {
    if (!isAlive) return null;
    const found = this.find(reference.socketPath);
    if (found !== null) return found;
    const released = this.find(reference.socketPath, 'released');
    if (released === null) throw missingRecordError(reference, this.#directory);
    // That agent did not live to finish the release.
    released.run.undoRelease();
    return released;
  }
}

function parseRecord(text: string): QemuRecord {
  return recordSchema.parse(JSON.parse(text), PARSE_OPTIONS);
}

function missingRecordError({ name, pid }: GuestReference, directory: string): DwcpError {
  const what = `QEMU of "${name}" (pid ${pid}) is alive, but its guest.json below ${directory} is missing or unreadable`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'The VM keeps running, but dwcp cannot control it. Shut it down from inside, and then start it again.',
  });
}
