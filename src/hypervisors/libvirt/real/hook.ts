/** Installs libvirt's hook, and answers it. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { Socket } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { type DomainHook, type DomainStartQuery, UNDECIDED_CODE } from '../../../ports/domains.ts';
import type { LibvirtConnection, LibvirtDaemon } from '../../../ports/libvirt/daemon.ts';
import type { HookState } from '../../../ports/libvirt/host.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { type Completion, DwcpError, type Outcome } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { replaceFile } from '../../../util/replace-file.ts';
import { attempt } from '../../../util/steps.ts';
import { readTextIfPresent } from '../../process/find.ts';
import { parkedPathsFileOf, SHARED_PATHS_DIRECTORY } from './hook-owners.ts';
import {
  ALLOW_START_ANSWER,
  parseGuardedUuids,
  renderHookScript,
  START_QUERY_PIPE_NAME,
  UNGUARDED_MARK,
} from './hook-program.ts';
import { RESERVATIONS_FILE_NAME, renderReservations } from './hook-reservations.ts';
import { daemonPids, isLibvirtInstalled, libvirtRootOf } from './installation.ts';
import { diskReader } from './running-domains.ts';

type DomainStartQueryHandler = (question: DomainStartQuery, done: Completion<void>) => void;

const { O_RDWR, O_WRONLY, O_NONBLOCK, S_IXUSR } = fs.constants;
const LIBVIRTD_REPLY_TIMEOUT_MS = 10_000;

export function hookFileOf(socket: string): string {
  return `${libvirtRootOf(socket)}/etc/libvirt/hooks/qemu.d/dwcp`;
}

/** The UUIDs that the hook should have. A deleted hook is restored from them, without a quorum. */
export function guardedUuidsFileOf(dataDir: string): string {
  return resolve(dataDir, 'hook', 'guarded');
}

export class RealHook implements DomainHook, HookState {
  problem: DwcpError | null = null;
  isInstalled = false;
  readonly #socket: string;
  readonly #daemon: LibvirtDaemon;
  readonly #hookFile: string;
  readonly #pipeDirectory: string;
  readonly #guardedUuidsFile: string;
  #startQueryHandler: DomainStartQueryHandler | null = null;
  #startQueryPipe: Socket | null = null;
  #pendingReload: Promise<void> | null = null;
  #reservedText: string | null = null;

  constructor(socket: string, dataDir: string, daemon: LibvirtDaemon) {
    this.#socket = socket;
    this.#daemon = daemon;
    this.#hookFile = hookFileOf(socket);
    this.#pipeDirectory = resolve(dataDir, 'hook');
    this.#guardedUuidsFile = guardedUuidsFileOf(dataDir);
  }

  guardedUuids(): readonly string[] {
    return parseGuardedUuids(
      readTextIfPresent(this.#isInstalledByThisAgent() ? this.#hookFile : this.#guardedUuidsFile),
    );
  }

  guardDomains(uuids: readonly string[], done: Completion<void>): void {
    completeFromPromise(async () => {
      try {
        if (isLibvirtInstalled(this.#socket) || this.#isInstalledByThisAgent())
          await this.#install(uuids);
        this.problem = null;
      } catch (cause) {
        const what = `cannot install libvirt's hook ${this.#hookFile}: ${(cause as Error).message}`;
        const hint = 'Run the agent as root on every host with libvirt. See: dwcp doctor --libvirt';
        this.problem = new DwcpError('ERR_DWCP_STORAGE', what, { hint, cause });
        throw this.problem;
      }
    }, done);
  }

  preserveImageOwners(uuid: string, sharedPaths: readonly string[]): void {
    writePaths(join(this.#pipeDirectory, SHARED_PATHS_DIRECTORY, uuid), sharedPaths);
  }

  preserveParkedImageOwners(uuid: string, paths: readonly string[]): void {
    attempt(() => writePaths(parkedPathsFileOf(libvirtRootOf(this.#socket), uuid), paths));
  }

  reserve(names: readonly string[], disks: readonly string[]): void {
    const text = renderReservations(names, disks);
    if (text === this.#reservedText) return;
    const file = join(this.#pipeDirectory, RESERVATIONS_FILE_NAME);
    // On a full disk the old list stays, and the next call tries again.
    attempt(() => {
      replaceFile(file, text, { isDurable: true });
      this.#reservedText = text;
    });
  }

  answerStartQueries(answer: DomainStartQueryHandler): () => void {
    this.#startQueryHandler = answer;
    const uuids = this.guardedUuids();
    if (uuids.length > 0 || this.#isInstalledByThisAgent()) this.guardDomains(uuids, () => {});
    return () => {
      this.#startQueryHandler = null;
      this.#startQueryPipe?.destroy();
    };
  }

  /** Another agent on this machine may have installed the hook, with its own pipes. */
  #isInstalledByThisAgent(): boolean {
    const program = readTextIfPresent(this.#hookFile);
    return program.includes(`pipes='${this.#pipeDirectory.replaceAll("'", "'\\''")}'\n`);
  }

  async #install(uuids: readonly string[]): Promise<void> {
    fs.mkdirSync(this.#pipeDirectory, { recursive: true, mode: 0o700 });
    this.#listenForStartQueries();
    // libvirt ignores a hook that is not executable.
    const mode = fs.statSync(this.#hookFile, { throwIfNoEntry: false })?.mode ?? 0;
    const installedProgram = mode & S_IXUSR ? readTextIfPresent(this.#hookFile) : '';
    const program = renderHookScript(this.#pipeDirectory, uuids);
    const reloadMarkerFile = join(this.#pipeDirectory, 'reloaded');
    if (installedProgram === '') fs.rmSync(reloadMarkerFile, { force: true });
    if (installedProgram !== program) {
      this.#write(program);
      const guardedUuids = new Set(uuids);
      for (const releasedUuid of parseGuardedUuids(installedProgram).filter(
        (uuid) => !guardedUuids.has(uuid),
      ))
        fs.rmSync(join(this.#pipeDirectory, SHARED_PATHS_DIRECTORY, releasedUuid), { force: true });
    }
    this.isInstalled = true;
    // After the hook, which must guard its domains even if the data directory is full.
    const list = uuids.join('\n');
    if (readTextIfPresent(this.#guardedUuidsFile) !== list)
      fs.writeFileSync(this.#guardedUuidsFile, list);
    // The file makes up for a crash between the first installation and the reload.
    if (fs.existsSync(reloadMarkerFile)) return;
    if (daemonPids(this.#socket).length > 0)
      await Promise.race([this.#reloadDaemon(), rejectAfterDaemonTimeout()]);
    fs.writeFileSync(reloadMarkerFile, '');
  }

  #write(program: string): void {
    const directory = dirname(this.#hookFile);
    // libvirt would run a half-written file in the hook's own directory.
    const temporaryPath = join(directory, '..', '.dwcp');
    fs.mkdirSync(directory, { recursive: true });
    replaceFile(this.#hookFile, program, { mode: 0o755, isDurable: true, temporaryPath });
  }

  /**
   * libvirt looks for hooks only when it starts or reloads. A daemon that is still starting ignores
   * the signal, so this first waits until it answers.
   */
  #reloadDaemon(): Promise<void> {
    this.#pendingReload ??= toPromise<LibvirtConnection>((done) => this.#daemon.connect(done))
      .then((connection) => {
        connection.close();
        for (const pid of daemonPids(this.#socket)) process.kill(pid, 'SIGHUP');
      })
      .finally(() => {
        this.#pendingReload = null;
      });
    return this.#pendingReload;
  }

  #listenForStartQueries(): void {
    if (this.#startQueryPipe !== null || this.#startQueryHandler === null) return;
    const path = join(this.#pipeDirectory, START_QUERY_PIPE_NAME);
    if (!fs.existsSync(path)) execFileSync('mkfifo', ['-m', '600', path]);
    // Opened for writing too, so that the pipe does not end with each hook.
    const fd = fs.openSync(path, O_RDWR | O_NONBLOCK);
    this.#startQueryPipe = new Socket({ fd, writable: false }).unref();
    createInterface({ input: this.#startQueryPipe }).on('line', (line) =>
      this.#onStartQueryLine(line),
    );
  }

  #onStartQueryLine(line: string): void {
    const [, pid, uuid = '', migration, name = ''] = /^(\d+) (\S+) (\S+) (.*)$/s.exec(line) ?? [];
    if (pid === undefined) return;
    let fd: number;
    try {
      // Opened now, so that a late answer cannot reach a later hook with the same pid.
      fd = fs.openSync(join(this.#pipeDirectory, pid), O_WRONLY | O_NONBLOCK);
    } catch {
      return; // The hook has given up.
    }
    const answer = (text: string): void => fs.write(fd, `${text}\n`, () => fs.close(fd, () => {}));
    if (migration !== UNGUARDED_MARK) {
      const migrationId = migration === '-' ? null : (migration ?? null);
      this.#startQueryHandler?.({ name, uuid, migrationId }, (outcome) =>
        answer(formatAnswerLine(outcome)),
      );
      return;
    }
    const disks = attempt(() => {
      const xml = readTextIfPresent(join(this.#pipeDirectory, `${pid}.xml`));
      return diskReader(this.#socket)(parseXml(xml));
    });
    if (!disks.ok) return answer('');
    this.#startQueryHandler?.(
      { name, uuid, migrationId: null, unguardedDisks: disks.value },
      (outcome) =>
        answer(
          outcome.ok || outcome.error.code !== UNDECIDED_CODE ? formatAnswerLine(outcome) : '',
        ),
    );
  }
}

async function rejectAfterDaemonTimeout(): Promise<never> {
  await sleep(LIBVIRTD_REPLY_TIMEOUT_MS, undefined, { ref: false });
  throw new Error('libvirt does not answer, so it cannot be told to load the hook');
}

function formatAnswerLine(outcome: Outcome<void>): string {
  if (outcome.ok) return ALLOW_START_ANSWER;
  const { message, hint } = outcome.error;
  return `${message}. ${hint ?? ''}`.replaceAll('\n', ' ');
}

function writePaths(file: string, paths: readonly string[]): void {
  const text = paths.map((place) => `${place.replace(/\/*$/, '/')}\n`).join('');
  if (readTextIfPresent(file) === text) return;
  fs.mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  replaceFile(file, text);
}
