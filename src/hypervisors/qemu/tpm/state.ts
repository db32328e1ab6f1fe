/**
 * A TPM's state directory, which may be on storage that both hosts of a migration see.
 *
 * A swtpm that dwcp starts writes only to a subdirectory of its own, a *generation*, so two of them
 * never contend for a lock or a file. The state file's usual name is a symlink into the owner's
 * generation, where a swtpm that is started by hand finds it too.
 *
 *   tpm2-00.permall -> dwcp-0123456789abcdef/tpm2-00.permall
 *   dwcp-0123456789abcdef/vm      the VM's name, written when the generation becomes current
 *   dwcp-0123456789abcdef/left    the hash of a state that the VM left behind when it migrated
 */

import { createHash, randomBytes } from 'node:crypto';
import { basename, dirname, join } from 'node:path';
import type { TpmVersion } from '../../../ports/vmm/swtpm.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { pathExists, storage } from '../../storage/storage.ts';

const STATE_FILES = { '2.0': 'tpm2-00.permall', '1.2': 'tpm-00.permall' } as const;
const GENERATION_NAME_PATTERN = /^dwcp-[0-9a-f]{16}$/;
/** In the header of swtpm's state file: the offset of the flags, and the flag of `--key`. */
const HEADER_FLAGS_OFFSET = 4;
const ENCRYPTED_FLAG = 1;

/** The state that one swtpm writes: a generation, or the state directory itself. */
export class TpmState {
  readonly path: string;
  readonly version: TpmVersion;

  constructor(path: string, version: TpmVersion) {
    this.path = path;
    this.version = version;
  }

  /** The state that a swtpm would read from `directory`. Null if it would make a blank TPM. */
  static async current(
    directory: string,
    versions: readonly TpmVersion[],
  ): Promise<TpmState | null> {
    for (const version of versions) {
      const file = join(directory, STATE_FILES[version]);
      const target = dirname(await linkTargetOf(file));
      const path = GENERATION_NAME_PATTERN.test(target) ? join(directory, target) : directory;
      if (await pathExists(file)) return new TpmState(path, version);
    }
    return null;
  }

  /** Creates an empty generation. */
  static async create(directory: string, version: TpmVersion): Promise<TpmState> {
    const path = join(directory, `dwcp-${randomBytes(8).toString('hex')}`);
    await storage.mkdir(path, 0o700);
    return new TpmState(path, version);
  }

  get isInGenerationDirectory(): boolean {
    return GENERATION_NAME_PATTERN.test(basename(this.path));
  }

  get directory(): string {
    return this.isInGenerationDirectory ? dirname(this.path) : this.path;
  }

  get file(): string {
    return join(this.path, STATE_FILES[this.version]);
  }

  async isCurrent(): Promise<boolean> {
    return (await this.#readCurrentState())?.path === this.path;
  }

  async isEncrypted(): Promise<boolean> {
    const content = await storage.readFile(this.file);
    return ((content[HEADER_FLAGS_OFFSET + 1] ?? 0) & ENCRYPTED_FLAG) !== 0;
  }

  /** The VM that the state belongs to. Null if dwcp never ran it. */
  async vm(): Promise<string | null> {
    return (
      (this.isInGenerationDirectory && (await readTextIfPresent(join(this.path, 'vm')))) || null
    );
  }

  /** The mark ends when the state changes, as when an operator copies the current one here. */
  async isMarkedOutdated(): Promise<boolean> {
    const mark = await readTextIfPresent(join(this.path, 'left'));
    return mark !== '' && (await pathExists(this.file)) && mark === (await this.#hashStateFile());
  }

  /** The same text on two hosts means that they see the same directory. Null if it was never used. */
  async identity(): Promise<string | null> {
    const lock = await storage.statIfPresent(join(this.path, '.lock'));
    return lock === null ? null : `${Number(lock.ino)} ${lock.mtimeMs}`;
  }

  /**
   * Makes this generation the current one. Only the VM's owner may. A former state that could be
   * the only copy of some TPM stays in the directory.
   */
  async makeCurrent(vm: string, isPreviousStateRedundant: boolean): Promise<void> {
    const former = await this.#readCurrentState();
    if (former?.path === this.path) return;
    const name = basename(this.path);
    const link = join(this.directory, basename(this.file));
    const isOutdated = (await former?.isMarkedOutdated()) ?? false;
    const backupPath = `${link}.before-${name}`;
    if (
      former?.isInGenerationDirectory === false &&
      !isOutdated &&
      !isPreviousStateRedundant &&
      !(await pathExists(backupPath))
    ) {
      await storage.link(link, backupPath);
    }
    await recreateFile(join(this.path, 'vm'), vm);
    const temporaryLink = join(this.path, 'link');
    await storage.remove(temporaryLink);
    await storage.symlink(join(name, basename(this.file)), temporaryLink);
    if (await pathExists(this.file)) await storage.syncPath(this.file);
    await storage.rename(temporaryLink, link);
    await storage.syncPath(this.directory);
    if (isOutdated && former?.isInGenerationDirectory) await storage.removeTree(former.path);
    await storage.remove(join(this.directory, 'left'));
  }

  async markOutdated(): Promise<void> {
    if (!(await this.isCurrent())) return;
    const markerPath = join(this.path, 'left');
    await recreateFile(markerPath, await this.#hashStateFile());
    await storage.syncPath(markerPath);
  }

  /** Removes a generation that never became current, or that another has succeeded. */
  async removeIfUnused(): Promise<void> {
    if (!this.isInGenerationDirectory || (await this.isCurrent())) return;
    if (
      (await this.vm()) !== null &&
      (await pathExists(this.file)) &&
      !(await this.#readCurrentState())?.isInGenerationDirectory
    )
      return;
    const link = join(this.directory, basename(this.file));
    // A new TPM is made current before swtpm has written its state, which it may never do.
    const isLinked = (await storage.lstatIfPresent(link))?.isSymbolicLink();
    if (isLinked && dirname(await linkTargetOf(link)) === basename(this.path))
      await storage.remove(link);
    await storage.removeTree(this.path);
  }

  async #readCurrentState(): Promise<TpmState | null> {
    return TpmState.current(this.directory, [this.version]);
  }

  async #hashStateFile(): Promise<string> {
    return createHash('sha256')
      .update(await storage.readFile(this.file))
      .digest('hex');
  }
}

/** The directory may belong to the VM's user, so a link that lies there must not be followed. */
async function recreateFile(path: string, text: string): Promise<void> {
  await storage.remove(path);
  await storage.createFile(path, text);
}

/** Empty if `path` is no link. */
async function linkTargetOf(path: string): Promise<string> {
  return (await storage.readlink(path).catch(nullIfAbsentOrDenied)) ?? '';
}

async function readTextIfPresent(path: string): Promise<string> {
  return String((await storage.readFile(path).catch(nullIfAbsentOrDenied)) ?? '');
}
