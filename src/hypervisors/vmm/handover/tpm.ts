/**
 * Parks the swtpm of a QEMU. It keeps its lock on the state directory's `.lock` until it exits, and
 * has no command to release it. So while the swtpm is frozen, that file has another name, and the
 * swtpm of another host can lock a new one. The file gets its name back only if none has.
 */
import { basename, dirname, join } from 'node:path';
import type { TpmControl } from '../../../ports/storage-handover.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { freeze, kill, type ProcessIdentity, thaw } from '../../process/control.ts';
import { descriptorLinks, fileLocksOf } from '../../process/find.ts';
import { isHang, pathExists, storage } from '../../storage/storage.ts';

const LOCK_FILE = '.lock';
const RELEASED_LOCK_FILE = '.lock.parked';

export interface ServingSwtpm {
  readonly process: ProcessIdentity;
  /** Null if the state is not in a directory. */
  readonly statePath: string | null;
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

  release(done: Completion<void>): void {
    this.#ifFound(async ({ process }) => {
      await toPromise<void>((frozen) => freeze(process, frozen));
      const lock = openFileNamed(process, LOCK_FILE);
      if (lock !== undefined) await storage.rename(lock, join(dirname(lock), RELEASED_LOCK_FILE));
    }, done);
  }

  reacquire(done: Completion<void>): void {
    this.#ifFound(async ({ process }) => {
      const released = openFileNamed(process, RELEASED_LOCK_FILE);
      if (released !== undefined) await restoreLockFile(released).catch(throwHangAsTimeout);
      thaw(process);
    }, done);
  }

  kill(done: Completion<void>): void {
    this.#ifFound(({ process }) => toPromise<void>((killed) => kill(process, killed)), done);
  }

  /** Flushes the state, and throws if another host could not lock it. */
  async confirmReleased(): Promise<void> {
    const swtpm = await this.#find();
    if (swtpm === null) return;
    if (swtpm === 'unknown' || swtpm.statePath === null) {
      const what = 'its TPM is not a swtpm with a state directory, so dwcp cannot release it';
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what);
    }
    const { process, statePath } = swtpm;
    if (fileLocksOf(process.pid).some(({ file }) => basename(file) === LOCK_FILE))
      throw new DwcpError('ERR_DWCP_STORAGE', `its swtpm still locks ${statePath}`);
    for (const name of await storage.readdir(statePath))
      if (name.startsWith('tpm')) await storage.syncPath(join(statePath, name));
    await storage.syncPath(statePath);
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

function openFileNamed({ pid }: ProcessIdentity, name: string): string | undefined {
  return descriptorLinks(pid).find((path) => basename(path) === name);
}

async function restoreLockFile(released: string): Promise<void> {
  const lock = join(dirname(released), LOCK_FILE);
  if (!(await pathExists(lock))) return storage.rename(released, lock);
  const what = `another swtpm has used ${dirname(lock)} while the VM was paused`;
  throw new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'Find out what started it. Then stop the VM by force, and start it again.',
  });
}

function throwHangAsTimeout(error: Error): never {
  throw isHang(error) ? new DwcpError('ERR_DWCP_TIMEOUT', error.message) : error;
}
