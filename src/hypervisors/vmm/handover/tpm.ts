/**
 * Parks the swtpm of a QEMU. swtpm locks a file beside its state, and most releases keep that lock
 * until they exit. So the file of a frozen swtpm is renamed, and another host's swtpm creates its own.
 */
import { basename, join } from 'node:path';
import type { TpmControl } from '../../../ports/storage-handover.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { freeze, isAlive, kill, type ProcessIdentity, thaw } from '../../process/control.ts';
import { fileLocksOf } from '../../process/find.ts';
import { pathExists, storage } from '../../storage/storage.ts';

const LOCK_FILE = '.lock';
/** After a takeover it stays, until the VM is parked again. */
const PARKED_LOCK_FILE = '.lock.parked';

export interface ServingSwtpm {
  readonly process: ProcessIdentity;
  /** Null if the state is not in a directory. */
  readonly statePath: string | null;
}

export interface ReleasableSwtpm extends ServingSwtpm {
  readonly statePath: string;
}

/** Null if the QEMU has no emulated TPM, and `unknown` if its emulator cannot be found. */
export type FindSwtpm = () => Promise<ServingSwtpm | 'unknown' | null>;

export class SwtpmControl implements TpmControl {
  readonly #findSwtpm: FindSwtpm;
  /** Kept, because it may have to be killed after its QEMU has exited. */
  #found: ServingSwtpm | null = null;

  constructor(findSwtpm: FindSwtpm) {
    this.#findSwtpm = findSwtpm;
  }

  requireReleasable(done: Completion<void>): void {
    completeFromPromise(async () => void (await this.findReleasable()), done);
  }

  freeze(done: Completion<void>): void {
    this.#ifFound(({ process }) => toPromise<void>((frozen) => freeze(process, frozen)), done);
  }

  thaw(done: Completion<void>): void {
    this.#ifFound(async ({ process }) => thaw(process), done);
  }

  relock(done: Completion<void>): void {
    this.#ifFound(async ({ process, statePath }) => {
      if (statePath === null || !holdsLock(process, PARKED_LOCK_FILE)) return;
      const lock = join(statePath, LOCK_FILE);
      if (await isLocked(lock))
        throw new DwcpError('ERR_DWCP_STORAGE', `another swtpm has the lock on ${statePath}`, {
          hint: 'End the second copy of the VM that uses it.',
        });
      await storage.rename(join(statePath, PARKED_LOCK_FILE), lock);
    }, done);
  }

  kill(done: Completion<void>): void {
    this.#ifFound(({ process }) => toPromise<void>((killed) => kill(process, killed)), done);
  }

  /** For a frozen swtpm. Flushes its state, and then lets another host lock it. */
  async release(): Promise<void> {
    const swtpm = await this.findReleasable();
    if (swtpm === null) return;
    const { process, statePath } = swtpm;
    // swtpm may have been frozen while it wrote a temporary file, whose name its successor uses too.
    for (const name of await storage.readdir(statePath))
      if (/^(tpm|TMP)/.test(name)) await storage.syncPath(join(statePath, name));
    if (holdsLock(process, LOCK_FILE))
      await storage.rename(join(statePath, LOCK_FILE), join(statePath, PARKED_LOCK_FILE));
    await storage.syncPath(statePath);
  }

  /** Null if the VM has no TPM. */
  async findReleasable(): Promise<ReleasableSwtpm | null> {
    const swtpm = await this.#find();
    if (swtpm === null) return null;
    if (swtpm !== 'unknown' && swtpm.statePath !== null)
      return { process: swtpm.process, statePath: swtpm.statePath };
    const what = 'its TPM is not a swtpm with a state directory, so dwcp cannot release it';
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what);
  }

  async #find(): ReturnType<FindSwtpm> {
    const swtpm = this.#found ?? (await this.#findSwtpm());
    if (swtpm !== 'unknown') this.#found = swtpm;
    return swtpm;
  }

  #ifFound(work: (swtpm: ServingSwtpm) => Promise<void>, done: Completion<void>): void {
    completeFromPromise(async () => {
      const swtpm = await this.#find();
      if (swtpm !== null && swtpm !== 'unknown') await work(swtpm);
    }, done);
  }
}

/** The kernel follows the renames of this host, so a later agent needs no record of them. */
function holdsLock(swtpm: ProcessIdentity, name: string): boolean {
  return isAlive(swtpm) && fileLocksOf(swtpm.pid).some(({ file }) => basename(file) === name);
}

async function isLocked(path: string): Promise<boolean> {
  if (!(await pathExists(path))) return false;
  return (await storage.withOpen(storage.open(path), storage.sizeAndLock)).isLocked;
}
