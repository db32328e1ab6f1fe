/** The record in a VM's run directory, which a restarted agent needs. */

import { existsSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { z } from 'zod';
import { ifPresent, type RecordRead, readRecordFile, writeRecordFile } from '../record-file.ts';
import { removeRunDirectory, runDirectories } from '../vmm/run-directory.ts';
import { type Monitor, monitorsSchema } from './monitors.ts';

/** What a restarted agent must know about a VM, and could not ask a frozen QEMU. */
export interface QemuRecord {
  readonly qmpPath: string;
  readonly memoryBytes: number;
  readonly machine: Readonly<Record<string, string>>;
  readonly args: readonly string[];
  readonly sharedDisks: readonly string[];
  /**
   * The QEMU monitors that are meant for operators. Absent in records written by earlier releases.
   */
  readonly monitors?: readonly Monitor[] | undefined;
  /**
   * True if migrations restore QEMU's settings afterwards. Absent in records of older releases,
   * which did not restore them.
   */
  readonly restoresSettings?: boolean | undefined;
  /** The pid file that the agent writes for a VM that has arrived. */
  readonly pidFile?: string | undefined;
}

const recordSchema: z.ZodType<QemuRecord> = z.object({
  qmpPath: z.string(),
  memoryBytes: z.number().int().positive(),
  machine: z.record(z.string(), z.string()),
  args: z.array(z.string()),
  sharedDisks: z.array(z.string()),
  monitors: monitorsSchema.optional(),
  restoresSettings: z.boolean().optional(),
  pidFile: z.string().optional(),
});

const RECORD = 'guest.json';
const RELEASED = 'released.json';
const PROTECTED = 'protected';

export function writeRecord(runDirectory: string, record: QemuRecord): void {
  writeRecordFile(join(runDirectory, RECORD), JSON.stringify(record));
}

export function records(dataDir: string): readonly QemuRecord[] {
  return runDirectories(dataDir).flatMap((path) => readRecord(path) ?? []);
}

/** The run directory and record of the VM with this QMP socket; null if there is none. */
export function findRecord(
  dataDir: string,
  qmpPath: string,
): { readonly runDirectory: string; readonly record: QemuRecord } | null {
  for (const runDirectory of runDirectories(dataDir)) {
    const record = readRecord(runDirectory);
    if (record?.qmpPath === qmpPath) return { runDirectory, record };
  }
  return null;
}

export function readRecord(runDirectory: string, name: string = RECORD): QemuRecord | null {
  return ifPresent(examineRecord(runDirectory, name));
}

/** A QEMU that was started, but never became a guest, has no record. */
export function examineRecord(runDirectory: string, name: string = RECORD): RecordRead<QemuRecord> {
  return readRecordFile(join(runDirectory, name), (text) => recordSchema.parse(JSON.parse(text)));
}

/** Removes the run directories of dead VMs that used the same QMP socket. */
export function forgetRecords(dataDir: string, qmpPath: string, except: string): void {
  for (const path of runDirectories(dataDir)) {
    if (path !== except && readRecord(path)?.qmpPath === qmpPath) removeRunDirectory(path);
  }
}

/**
 * Marks the QEMU as no longer managed. The directory holds QEMU's socket, so it stays while QEMU is
 * alive.
 */
export function releaseRunDirectory(runDirectory: string): void {
  renameSync(join(runDirectory, RECORD), join(runDirectory, RELEASED));
}

/** Undoes a release that the agent did not live to finish. */
export function undoRelease(dataDir: string, qmpPath: string): ReturnType<typeof findRecord> {
  const path = runDirectories(dataDir).find(
    (each) => readRecord(each, RELEASED)?.qmpPath === qmpPath,
  );
  if (path === undefined) return null;
  renameSync(join(path, RELEASED), join(path, RECORD));
  return findRecord(dataDir, qmpPath);
}

export function protectRunDirectory(runDirectory: string): void {
  writeFileSync(join(runDirectory, PROTECTED), '', { mode: 0o600 });
}

export function isProtected(runDirectory: string): boolean {
  return [PROTECTED, RELEASED].some((name) => existsSync(join(runDirectory, name)));
}

/**
 * The record of a VM that is no longer managed. Adopting it again needs the original arguments,
 * which the process no longer shows.
 */
export function findReleased(dataDir: string, qmpPath: string): QemuRecord | null {
  const all = runDirectories(dataDir).map((path) => readRecord(path, RELEASED));
  return all.find((record) => record?.qmpPath === qmpPath) ?? null;
}
