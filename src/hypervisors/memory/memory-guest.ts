/** The built-in memory guest: a native process with a real workload, which migrates like a VM. */

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, mkdirSync, openSync } from 'node:fs';
import { basename, join } from 'node:path';
import type {
  Guest,
  GuestDescription,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import { nativeProgramPath } from '../../util/checkout.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  outcomeOf,
  succeeded,
} from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { allThreadsStopped, identifyProcess, isAlive, kill } from '../process/control.ts';
import { moveOutOfAgentCgroup } from '../process/control-group.ts';
import { type HostMemorySettings, memoryShortageError } from '../vmm/host/free-memory.ts';
import { MemoryGuest } from './guest.ts';
import {
  type GuestPidFile,
  guestDirectory,
  listGuestPidFiles,
  listUnrecordedGuests,
  readGuestPidFile,
  removeGuestFiles,
  writeGuestPidFile,
} from './guest-files.ts';
import { connectToGuest, openFrozenGuest } from './process.ts';

const GUEST_BINARY_PATH = nativeProgramPath('dwcp-guest');

export function memoryHypervisor(
  options: HostMemorySettings & { readonly dataDir: string },
): Hypervisor {
  return new MemoryHypervisor(options.dataDir, options);
}

class MemoryHypervisor implements Hypervisor {
  readonly kind = 'memory';
  readonly #dataDir: string;
  readonly #host: HostMemorySettings;

  constructor(dataDir: string, host: HostMemorySettings) {
    this.#host = host;
    this.#dataDir = dataDir;
  }

  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    const answer: Completion<Guest> = (outcome) => {
      if (outcome.ok) return done(outcome);
      done(
        isAlive(reference)
          ? failed(unresponsiveGuestError(reference, outcome.error))
          : succeeded(null),
      );
    };
    if (!isAlive(reference)) return void setImmediate(done, succeeded(null));
    // The kernel accepts connections for a frozen process, but the process never answers.
    const recordedProcess = readGuestPidFile(reference.socketPath)?.process ?? null;
    if (recordedProcess !== null && allThreadsStopped(reference))
      openFrozenGuest(reference, recordedProcess, answer);
    else connectToGuest(reference, () => false, answer);
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    kill(reference, done);
  }

  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    if (options.former instanceof MemoryGuest) return options.former.resumeIncoming(options, done);
    const refusal = incomingAdmissionError(options.description, this.#host);
    if (refusal !== null) {
      setImmediate(() => done(failed(refusal)));
      return;
    }
    const { name, memoryBytes } = options.description;
    launchGuestProcess(
      { dataDir: this.#dataDir, name, sizeBytes: memoryBytes, flags: ['--incoming'] },
      (outcome) => {
        if (!outcome.ok) return done(outcome);
        outcome.value.openIncoming(options, done);
      },
    );
  }

  checkIncoming(description: GuestDescription, done: Completion<null>): void {
    const refusal = incomingAdmissionError(description, this.#host);
    setImmediate(() => done(refusal === null ? succeeded(null) : failed(refusal)));
  }

  markManaged({ socketPath }: GuestReference): void {
    const file = readGuestPidFile(socketPath);
    if (file !== null && !file.isProtected) recordGuest(socketPath, { ...file, isProtected: true });
  }

  exitCauseOf(): 'unknown' {
    return 'unknown';
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    // Compare file names only, because a previous agent may have used another path to the
    // directory.
    const namesToKeep = new Set([...keep].map((path) => basename(path)));
    const guestListing = outcomeOf(() => [
      ...listGuestPidFiles(this.#dataDir),
      ...listUnrecordedGuests(this.#dataDir),
    ]);
    if (!guestListing.ok) return void setImmediate(done, guestListing);
    const orphans = guestListing.value.filter(
      (guest) =>
        !namesToKeep.has(basename(guest.socketPath)) && !(guest.isProtected && isAlive(guest)),
    );
    let pendingCount = orphans.length;
    const removed: string[] = [];
    const finish = (): void => done(succeeded(removed));
    if (pendingCount === 0) {
      setImmediate(finish);
      return;
    }
    for (const orphan of orphans) {
      kill(orphan, (outcome) => {
        // A process that has not exited keeps its files, so that the next search finds it.
        if (outcome.ok) {
          removed.push(orphan.socketPath);
          removeGuestFiles(orphan.socketPath);
        }
        pendingCount -= 1;
        if (pendingCount === 0) finish();
      });
    }
  }
}

function unresponsiveGuestError(reference: GuestReference, cause: DwcpError): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `the process of "${reference.name}" (pid ${reference.pid}) is alive but does not answer: ${cause.message}`,
    { hint: 'The process was left running. Restart the agent when the host is less busy.', cause },
  );
}

function incomingAdmissionError(
  description: GuestDescription,
  host: HostMemorySettings,
): DwcpError | null {
  if (description.pageBytes !== PAGE_BYTES) {
    const message = `the destination cannot run "${description.name}": the VM has a memory page size of ${description.pageBytes} bytes, and the destination uses ${PAGE_BYTES}`;
    return new DwcpError('ERR_DWCP_INCOMPATIBLE', message, { hint: 'Choose another destination.' });
  }
  if (description.memoryBytes % PAGE_BYTES !== 0) {
    const message = `the memory size of "${description.name}", ${description.memoryBytes} bytes, is not a multiple of the page size ${PAGE_BYTES}`;
    const hint = 'Start the VM again with a memory size that is a whole number of pages.';
    return new DwcpError('ERR_DWCP_INCOMPATIBLE', message, { hint });
  }
  const architecture = description.machine['architecture'];
  if (architecture !== process.arch) {
    const message = `the destination cannot run "${description.name}": the VM needs CPU architecture ${architecture}, and the destination is ${process.arch}`;
    return new DwcpError('ERR_DWCP_INCOMPATIBLE', message, { hint: 'Choose another destination.' });
  }
  return memoryShortageError(
    description.name,
    [{ sizeBytes: description.memoryBytes, hugePageBytes: 0 }],
    host,
  );
}

interface LaunchOptions {
  readonly dataDir: string;
  readonly name: string;
  readonly sizeBytes: number;
  readonly flags: readonly string[];
}

export function launchGuestProcess(options: LaunchOptions, done: Completion<MemoryGuest>): void {
  const directory = guestDirectory(options.dataDir);
  let logFd: number;
  try {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    logFd = openSync(join(directory, 'guests.log'), 'a', 0o600);
  } catch (cause) {
    setImmediate(() => done(failed(unwritablePathError(directory, cause))));
    return;
  }
  const socketPath = join(directory, `${randomBytes(6).toString('hex')}.sock`);
  const requiredArgs = ['--name', options.name, '--size', String(options.sizeBytes)];
  const child = spawn(
    GUEST_BINARY_PATH,
    [...requiredArgs, '--socket', socketPath, ...options.flags],
    {
      detached: true,
      stdio: ['ignore', logFd, logFd],
    },
  );
  closeSync(logFd);
  child.unref();
  let hasChildEnded = false;
  child.on('error', () => {
    hasChildEnded = true;
  });
  child.on('exit', () => {
    hasChildEnded = true;
    removeGuestFiles(socketPath);
  });
  const { name } = options;
  const { pid } = child;
  const identityOutcome = outcomeOf(() => (pid === undefined ? null : identifyProcess(pid)));
  const recorded =
    identityOutcome.ok && identityOutcome.value !== null
      ? recordGuest(socketPath, { name, ...identityOutcome.value, process: null })
      : identityOutcome;
  if (!recorded.ok) {
    child.kill('SIGKILL');
    setImmediate(() => done(recorded));
    return;
  }
  const open = (): void =>
    connectToGuest(
      { name, socketPath },
      () => !hasChildEnded,
      (outcome) => {
        if (!outcome.ok) {
          child.kill('SIGKILL');
          return done(outcome);
        }
        const { reference, process } = outcome.value;
        const recorded = recordGuest(socketPath, { ...reference, process });
        if (recorded.ok) return done(outcome);
        outcome.value.kill(() => done(recorded));
      },
    );
  if (pid === undefined) open();
  else moveOutOfAgentCgroup(pid, open);
}

/**
 * Records the guest on disk. If that fails the guest is not started, because no later agent could
 * find it.
 */
function recordGuest(socketPath: string, file: GuestPidFile): Outcome<void> {
  try {
    return succeeded(writeGuestPidFile(socketPath, file));
  } catch (cause) {
    return failed(unwritablePathError(socketPath, cause));
  }
}

function unwritablePathError(path: string, cause: unknown): DwcpError {
  const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
  return new DwcpError('ERR_DWCP_STORAGE', `cannot write ${path}: ${errno}`, {
    hint: 'Free some space in the data directory, and make sure that this user may write there.',
    errno,
    cause,
  });
}
