/**
 * A VM's `-pidfile`. The agent writes it once the VM has arrived. QEMU would write it at its start,
 * while the file may still belong to the source.
 */

import { uptime } from 'node:os';
import { resolve } from 'node:path';
import { commandLine, linkTargetOf, workingDirectoryOf } from '../../process/find.ts';
import { isQemuProgram } from '../../process/programs.ts';
import { storage } from '../../storage/storage.ts';
import { readCommandLine } from '../../vmm/command-line.ts';

const PID_FILE_BYTES_MAX = 16;

/** The file that the process was told to write. */
export function pidFileOf(pid: number): string | null {
  const options = readCommandLine(commandLine(pid).slice(1));
  const path = options.findLast(({ name }) => name === 'pidfile')?.value ?? null;
  return path === null ? null : resolve(workingDirectoryOf(pid), path);
}

/** Replaces only the pid file of a QEMU, or of a process that has ended. */
export async function writePidFile(path: string, pid: number): Promise<void> {
  const stat = await storage.lstatIfPresent(path);
  if (stat !== null) {
    const previousPid =
      stat.isFile() && stat.size <= PID_FILE_BYTES_MAX
        ? String(await storage.readFile(path)).trim()
        : '';
    if (!/^\d+$/.test(previousPid) || Number(previousPid) === pid) return;
    const [program = 'qemu'] = commandLine(Number(previousPid));
    // A pid from before the boot may have been given to any process since.
    const isFromThisBoot = stat.mtimeMs >= Date.now() - uptime() * 1000;
    const isQemu = isQemuProgram(program, linkTargetOf(`/proc/${previousPid}/exe`));
    if (isFromThisBoot && !isQemu) return;
    await storage.remove(path);
  }
  await storage.createFile(path, `${pid}\n`, 0o644);
}
