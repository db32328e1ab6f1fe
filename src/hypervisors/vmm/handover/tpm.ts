/**
 * Parks the swtpm of a QEMU. One that hands its lock over does so when QEMU saves the TPM's state,
 * and takes it back when the VM resumes. Any other keeps it until it exits, so its VM cannot be parked.
 */
import { basename, join } from 'node:path';
import type { TpmControl } from '../../../ports/storage-handover.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { freeze, kill, type ProcessIdentity, thaw } from '../../process/control.ts';
import { fileLocksOf } from '../../process/find.ts';
import { storage } from '../../storage/storage.ts';

const LOCK_FILE = '.lock';

export interface ServingSwtpm {
  readonly process: ProcessIdentity;
  /** Null if the state is not in a directory. */
  readonly statePath: string | null;
  readonly handsOverLock: boolean;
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
    completeFromPromise(async () => void (await this.#findReleasable()), done);
  }

  freeze(done: Completion<void>): void {
    this.#ifFound(({ process }) => toPromise<void>((frozen) => freeze(process, frozen)), done);
  }

  thaw(done: Completion<void>): void {
    this.#ifFound(async ({ process }) => thaw(process), done);
  }

  kill(done: Completion<void>): void {
    this.#ifFound(({ process }) => toPromise<void>((killed) => kill(process, killed)), done);
  }

  /** Flushes the state, and throws if another host could not lock it. */
  async confirmReleased(): Promise<void> {
    const swtpm = await this.#findReleasable();
    if (swtpm === null) return;
    const { pid, statePath } = swtpm;
    if (fileLocksOf(pid).some(({ file }) => basename(file) === LOCK_FILE))
      throw new DwcpError('ERR_DWCP_STORAGE', `its swtpm still locks ${statePath}`);
    for (const name of await storage.readdir(statePath))
      if (name.startsWith('tpm')) await storage.syncPath(join(statePath, name));
    await storage.syncPath(statePath);
  }

  async #findReleasable(): Promise<{ pid: number; statePath: string } | null> {
    const swtpm = await this.#find();
    if (swtpm === null) return null;
    if (swtpm === 'unknown' || swtpm.statePath === null) {
      const what = 'its TPM is not a swtpm with a state directory, so dwcp cannot release it';
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', what);
    }
    if (swtpm.handsOverLock) return { pid: swtpm.process.pid, statePath: swtpm.statePath };
    const what = `its swtpm cannot release its lock on ${swtpm.statePath}, which takes swtpm 0.8 with --migration`;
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
