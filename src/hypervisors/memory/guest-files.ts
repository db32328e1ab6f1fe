/**
 * One file beside each control socket records a guest process that this data directory started. The
 * file describes the process, because a frozen process cannot be asked.
 */

import { existsSync, unlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { listRecordFiles, readRecordFile, valueIfPresent } from '../host/record-file.ts';
import { REAL_RECORD_FILES } from '../host/records.ts';
import { shortenViaSymlink } from '../host/short-path.ts';
import { identifyProcess } from '../process/control.ts';
import { allPids, commandLine } from '../process/find.ts';
import { guestProcessSchema } from './control.ts';

export type GuestPidFile = Parsed<typeof schema>;

export interface GuestPidFileWithSocket extends GuestPidFile {
  readonly socketPath: string;
}

const schema = z.object({
  name: z.string(),
  pid: z.number().int().positive(),
  startTicks: z.number().int().nonnegative(),
  /** What the guest process reported about itself. Null until its first reply. */
  process: guestProcessSchema.nullable(),
  /**
   * True once an agent has managed this guest as a VM. The clean-up of orphaned processes then
   * never kills it.
   */
  isProtected: z.boolean().optional(),
});

export function guestDirectory(dataDir: string): string {
  return join(shortenViaSymlink(dataDir, 'memory-guests/0123456789ab.sock'), 'memory-guests');
}

export function writeGuestPidFile(socketPath: string, file: GuestPidFile): void {
  REAL_RECORD_FILES.write(pidFilePathOf(socketPath), `${JSON.stringify(file)}\n`);
}

/** Returns null for a missing or malformed file. */
export function readGuestPidFile(socketPath: string): GuestPidFile | null {
  return valueIfPresent(
    readRecordFile(REAL_RECORD_FILES, pidFilePathOf(socketPath), (text) =>
      schema.parse(JSON.parse(text)),
    ),
  );
}

export function removeGuestFiles(socketPath: string): void {
  for (const path of [socketPath, pidFilePathOf(socketPath)]) {
    try {
      unlinkSync(path);
    } catch {
      // The file was already removed, which is fine.
    }
  }
}

export function listGuestPidFiles(dataDir: string): readonly GuestPidFileWithSocket[] {
  const directory = guestDirectory(dataDir);
  return listRecordFiles(REAL_RECORD_FILES, directory).flatMap((name) => {
    if (!name.endsWith('.pid')) return [];
    const socketPath = join(directory, name.replace(/\.pid$/, '.sock'));
    const file = readGuestPidFile(socketPath);
    return file === null ? [] : [{ ...file, socketPath }];
  });
}

/**
 * Finds guests by their command line. Needed if an agent died after starting a guest but before
 * writing its file.
 */
export function listUnrecordedGuests(dataDir: string): readonly GuestPidFileWithSocket[] {
  const directory = guestDirectory(dataDir);
  return allPids().flatMap((pid) => {
    const args = commandLine(pid);
    const socketPath = args[args.lastIndexOf('--socket') + 1] ?? '';
    // The process may belong to another agent, for which the same path names a different directory.
    // So also check that the socket exists in ours.
    const isInOwnDirectory = dirname(socketPath) === directory && existsSync(socketPath);
    if (!isInOwnDirectory || readGuestPidFile(socketPath) !== null) return [];
    const processIdentity = identifyProcess(pid);
    return processIdentity === null
      ? []
      : [{ ...processIdentity, name: '', process: null, socketPath }];
  });
}

function pidFilePathOf(socketPath: string): string {
  return socketPath.replace(/\.sock$/, '.pid');
}
