/** Installs libvirt's hook, and answers it. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { Socket } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import type { DomainHook, HookQuestion } from '../../../ports/domains.ts';
import type { LibvirtConnection, LibvirtDaemon } from '../../../ports/libvirt/daemon.ts';
import type { HookState } from '../../../ports/libvirt/host.ts';
import { type Completion, DwcpError, type Outcome } from '../../../util/errors.ts';
import { complete, toPromise } from '../../../util/promised.ts';
import { textOrThrow } from '../../vmm/find-process.ts';
import { SHARED_PATHS_DIRECTORY } from './hook-owners.ts';
import { ALLOW, hookProgram, parseGuardedUuids, QUESTIONS_PIPE_NAME } from './hook-program.ts';
import { daemonPids, isInstalled, rootOf } from './installation.ts';

type Answer = (question: HookQuestion, done: Completion<void>) => void;

const { O_RDWR, O_WRONLY, O_NONBLOCK, S_IXUSR } = fs.constants;
const DAEMON_TIMEOUT_MS = 10_000;

export function hookFileOf(socket: string): string {
  return `${rootOf(socket)}/etc/libvirt/hooks/qemu.d/dwcp`;
}

/** The UUIDs that the hook should have. A deleted hook is restored from them, without a quorum. */
export function guardedFileOf(dataDir: string): string {
  return resolve(dataDir, 'hook', 'guarded');
}

export class RealHook implements DomainHook, HookState {
  problem: DwcpError | null = null;
  readonly #socket: string;
  readonly #daemon: LibvirtDaemon;
  readonly #file: string;
  readonly #pipes: string;
  readonly #guardedFile: string;
  #answer: Answer | null = null;
  #questions: Socket | null = null;
  #pendingReload: Promise<void> | null = null;

  constructor(socket: string, dataDir: string, daemon: LibvirtDaemon) {
    this.#socket = socket;
    this.#daemon = daemon;
    this.#file = hookFileOf(socket);
    this.#pipes = resolve(dataDir, 'hook');
    this.#guardedFile = guardedFileOf(dataDir);
  }

  guarded(): readonly string[] {
    return parseGuardedUuids(textOrThrow(this.#isOurs() ? this.#file : this.#guardedFile));
  }

  guard(uuids: readonly string[], done: Completion<void>): void {
    complete(async () => {
      try {
        if (isInstalled(this.#socket) || this.#isOurs()) await this.#install(uuids);
        this.problem = null;
      } catch (cause) {
        const what = `cannot install libvirt's hook ${this.#file}: ${(cause as Error).message}`;
        const hint = 'Run the agent as root on every host with libvirt. See: dwcp doctor --libvirt';
        this.problem = new DwcpError('ERR_DWCP_STORAGE', what, { hint, cause });
        throw this.problem;
      }
    }, done);
  }

  keepOwners(uuid: string, places: readonly string[]): void {
    const file = join(this.#pipes, SHARED_PATHS_DIRECTORY, uuid);
    const text = places.map((place) => `${place.replace(/\/*$/, '/')}\n`).join('');
    if (textOrThrow(file) === text) return;
    fs.mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
    fs.writeFileSync(`${file}.new`, text);
    fs.renameSync(`${file}.new`, file);
  }

  serve(answer: Answer): () => void {
    this.#answer = answer;
    const uuids = this.guarded();
    if (uuids.length > 0 || this.#isOurs()) this.guard(uuids, () => {});
    return () => {
      this.#answer = null;
      this.#questions?.destroy();
    };
  }

  /** Another agent on this machine may have installed the hook, with its own pipes. */
  #isOurs(): boolean {
    const program = textOrThrow(this.#file);
    return program.includes(`pipes='${this.#pipes.replaceAll("'", "'\\''")}'\n`);
  }

  async #install(uuids: readonly string[]): Promise<void> {
    fs.mkdirSync(this.#pipes, { recursive: true, mode: 0o700 });
    this.#listen();
    // libvirt ignores a hook that is not executable.
    const mode = fs.statSync(this.#file, { throwIfNoEntry: false })?.mode ?? 0;
    const before = mode & S_IXUSR ? textOrThrow(this.#file) : '';
    const program = hookProgram(this.#pipes, uuids);
    const reloaded = join(this.#pipes, 'reloaded');
    if (before === '') fs.rmSync(reloaded, { force: true });
    if (before !== program) {
      this.#write(program);
      const guardedUuids = new Set(uuids);
      for (const released of parseGuardedUuids(before).filter((uuid) => !guardedUuids.has(uuid)))
        fs.rmSync(join(this.#pipes, SHARED_PATHS_DIRECTORY, released), { force: true });
    }
    // After the hook, which must guard its domains even if the data directory is full.
    const list = uuids.join('\n');
    if (textOrThrow(this.#guardedFile) !== list) fs.writeFileSync(this.#guardedFile, list);
    // The file makes up for a crash between the first installation and the reload.
    if (fs.existsSync(reloaded)) return;
    if (daemonPids(this.#socket).length > 0)
      await Promise.race([this.#reload(), rejectAfterDaemonTimeout()]);
    fs.writeFileSync(reloaded, '');
  }

  #write(program: string): void {
    const directory = dirname(this.#file);
    // libvirt would run a half-written file in the hook's own directory.
    const draft = join(directory, '..', '.dwcp');
    fs.mkdirSync(directory, { recursive: true });
    fs.writeFileSync(draft, program, { mode: 0o755, flush: true });
    fs.renameSync(draft, this.#file);
    const descriptor = fs.openSync(directory, 'r');
    fs.fsyncSync(descriptor);
    fs.closeSync(descriptor);
  }

  /**
   * libvirt looks for hooks only when it starts or reloads. A daemon that is still starting ignores
   * the signal, so this first waits until it answers.
   */
  #reload(): Promise<void> {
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

  #listen(): void {
    if (this.#questions !== null || this.#answer === null) return;
    const path = join(this.#pipes, QUESTIONS_PIPE_NAME);
    if (!fs.existsSync(path)) execFileSync('mkfifo', ['-m', '600', path]);
    // Opened for writing too, so that the pipe does not end with each hook.
    const fd = fs.openSync(path, O_RDWR | O_NONBLOCK);
    this.#questions = new Socket({ fd, writable: false }).unref();
    createInterface({ input: this.#questions }).on('line', (line) => this.#onLine(line));
  }

  #onLine(line: string): void {
    const [, pid, uuid = '', migration, name = ''] = /^(\d+) (\S+) (\S+) (.*)$/s.exec(line) ?? [];
    if (pid === undefined) return;
    let fd: number;
    try {
      // Opened now, so that a late answer cannot reach a later hook with the same pid.
      fd = fs.openSync(join(this.#pipes, pid), O_WRONLY | O_NONBLOCK);
    } catch {
      return; // The hook has given up.
    }
    const migrationId = migration === '-' ? null : (migration ?? null);
    this.#answer?.({ name, uuid, migrationId }, (outcome) => {
      fs.write(fd, `${formatAnswerLine(outcome)}\n`, () => fs.close(fd, () => {}));
    });
  }
}

async function rejectAfterDaemonTimeout(): Promise<never> {
  await sleep(DAEMON_TIMEOUT_MS, undefined, { ref: false });
  throw new Error('libvirt does not answer, so it cannot be told to load the hook');
}

function formatAnswerLine(outcome: Outcome<void>): string {
  if (outcome.ok) return ALLOW;
  const { message, hint } = outcome.error;
  return `${message}. ${hint ?? ''}`.replaceAll('\n', ' ');
}
