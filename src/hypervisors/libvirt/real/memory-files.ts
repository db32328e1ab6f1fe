/** The real `MemoryFiles`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type FileHandle, open, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { syncPaths } from '../../../native.ts';
import type { MemoryFiles, MemoryWriter, SavedXml } from '../../../ports/libvirt/saved-memory.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { storage } from '../../storage/storage.ts';
import { SwtpmControl } from '../../vmm/handover/tpm.ts';
import { saveHeaderOf } from './save-header.ts';
import { superviseSave } from './save-supervisor.ts';
import { findSwtpm } from './swtpm.ts';

const DESCRIPTOR_NAME = 'dwcp-save';
const TAKE_DESCRIPTOR = { execute: 'getfd', arguments: { fdname: DESCRIPTOR_NAME } };
/**
 * QEMU gets the pipe open for reading too. So if `cat` fails or is killed, QEMU's writes block, and
 * its migration never fails. Descriptor 3 of the shell is the file.
 */
const COPY_SCRIPT =
  'virsh --connect "$1" qemu-monitor-command "$2" --pass-fds 3 "$3" 3<>/proc/self/fd/1 >&2 | cat >&3';

export function realMemoryFiles(libvirtUri: string): MemoryFiles {
  return {
    openWriter: ({ uuid }, qemu, done) =>
      completeFromPromise(async () => {
        const swtpm = await new SwtpmControl(async () => findSwtpm(qemu.pid)).findReleasable();
        return new PipeWriter(libvirtUri, uuid, await superviseSave(qemu, swtpm));
      }, done),
    lastWriteMs: (paths, done) => completeFromPromise(() => lastWriteMsOf(paths), done),
    remove: (path, done) => completeFromPromise(() => rm(path, { force: true }), done),
  };
}

async function lastWriteMsOf(paths: readonly string[]): Promise<number> {
  const files = await Promise.all(paths.map(storage.statIfPresent));
  return Math.max(0, ...files.map((file) => (file?.isFile() ? file.mtimeMs : 0)));
}

class PipeWriter implements MemoryWriter {
  error: DwcpError | null = null;
  readonly #virshArguments: readonly string[];
  readonly #endSupervisor: () => Promise<void>;
  /** Null until QEMU has the pipe. */
  #copy: { readonly path: string; readonly ended: Promise<void> } | null = null;

  constructor(libvirtUri: string, uuid: string, endSupervisor: () => Promise<void>) {
    this.#virshArguments = [libvirtUri, uuid, JSON.stringify(TAKE_DESCRIPTOR)];
    this.#endSupervisor = endSupervisor;
  }

  connect(path: string, xml: SavedXml, done: Completion<string>): void {
    completeFromPromise(async () => {
      const file = await open(path, 'w', 0o600);
      try {
        await file.writeFile(saveHeaderOf(xml));
        await this.#startCopy(path, file);
      } finally {
        await file.close();
      }
      return `fd:${DESCRIPTOR_NAME}`;
    }, done);
  }

  close(done: Completion<void>): void {
    completeFromPromise(async () => {
      await this.#endSupervisor();
      await this.#copy?.ended;
      if (this.error !== null) throw this.error;
      if (this.#copy !== null) await syncPaths([this.#copy.path, dirname(this.#copy.path)]);
    }, done);
  }

  async #startCopy(path: string, { fd }: FileHandle): Promise<void> {
    const shell = spawn('/bin/sh', ['-c', COPY_SCRIPT, DESCRIPTOR_NAME, ...this.#virshArguments], {
      stdio: ['ignore', 'ignore', 'pipe', fd],
    });
    let output = '';
    const failure = (): DwcpError =>
      new DwcpError('ERR_DWCP_STORAGE', `cannot write ${path}: ${output.trim()}`);
    const ended = once(shell, 'close')
      .catch(() => [null])
      .then(([status]) => {
        if (status !== 0) this.error = failure();
      });
    await new Promise<void>((resolve, reject) => {
      shell.stderr?.on('data', (text: Buffer) => {
        output += text;
        if (!/"return".*\n/.test(output)) return;
        output = '';
        resolve();
      });
      void ended.then(() => reject(failure()));
    });
    this.#copy = { path, ended };
  }
}
