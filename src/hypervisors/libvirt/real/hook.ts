/** Installs libvirt's hook, and answers it. */
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { Socket } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import type { DomainHook, HookQuestion } from '../../../ports/domains.ts';
import { type Completion, DwcpError, type Outcome } from '../../../util/errors.ts';
import { complete } from '../../../util/promised.ts';
import { textOf } from '../../qemu/find-process.ts';
import { ALLOW, hookProgram, QUESTIONS, uuidsIn } from './hook-program.ts';

type Answer = (question: HookQuestion, done: Completion<void>) => void;

const { O_RDWR, O_WRONLY, O_NONBLOCK } = fs.constants;
const DAEMONS = ['libvirtd', 'virtqemud'];

/**
 * The root directory of the libvirt that listens on `socket`: empty, unless it lives in a container
 * or another mount namespace.
 */
export function rootOf(socket: string): string {
  return /^(.*?)(?:\/var)?\/run\/libvirt\/[^/]+$/.exec(socket)?.[1] ?? '';
}

export function hookFileOf(socket: string): string {
  return `${rootOf(socket)}/etc/libvirt/hooks/qemu.d/dwcp`;
}

export class RealHook implements DomainHook {
  readonly #socket: string;
  readonly #file: string;
  readonly #pipes: string;
  #answer: Answer | null = null;
  #questions: Socket | null = null;

  constructor(socket: string, dataDir: string) {
    this.#socket = socket;
    this.#file = hookFileOf(socket);
    this.#pipes = resolve(dataDir, 'hook');
  }

  guarded(): readonly string[] {
    return this.#isOurs() ? uuidsIn(textOf(this.#file)) : [];
  }

  guard(uuids: readonly string[], done: Completion<void>): void {
    complete(async () => {
      try {
        if (fs.existsSync(this.#socket) || this.#isOurs()) this.#install(uuids);
      } catch (cause) {
        const what = `cannot install libvirt's hook ${this.#file}: ${(cause as Error).message}`;
        const hint = 'Run the agent as root on every host with libvirt.';
        throw new DwcpError('ERR_DWCP_STORAGE', what, { hint, cause });
      }
    }, done);
  }

  serve(answer: Answer): () => void {
    this.#answer = answer;
    if (this.#isOurs()) this.guard(this.guarded(), () => {});
    return () => {
      this.#answer = null;
      this.#questions?.destroy();
    };
  }

  /** Another agent on this machine may have installed the hook, with its own pipes. */
  #isOurs(): boolean {
    const program = textOf(this.#file);
    return program.includes(`pipes='${this.#pipes.replaceAll("'", "'\\''")}'\n`);
  }

  #install(uuids: readonly string[]): void {
    this.#listen();
    const [before, program] = [textOf(this.#file), hookProgram(this.#pipes, uuids)];
    const reloaded = join(this.#pipes, 'reloaded');
    if (before === '') fs.rmSync(reloaded, { force: true });
    if (before !== program) this.#write(program);
    // The file makes up for a crash between the first installation and the reload.
    if (fs.existsSync(reloaded)) return;
    this.#reloadDaemon();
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

  /** libvirt looks for hooks only when it starts or reloads. */
  #reloadDaemon(): void {
    for (const daemon of DAEMONS) {
      const pid = Number(textOf(`${rootOf(this.#socket)}/run/${daemon}.pid`));
      if (textOf(`/proc/${pid}/comm`).trim() === daemon) return void process.kill(pid, 'SIGHUP');
    }
  }

  #listen(): void {
    if (this.#questions !== null || this.#answer === null) return;
    const path = join(this.#pipes, QUESTIONS);
    fs.mkdirSync(this.#pipes, { recursive: true, mode: 0o700 });
    if (!fs.existsSync(path)) execFileSync('mkfifo', ['-m', '600', path]);
    // Opened for writing too, so that the pipe does not end with each hook.
    const fd = fs.openSync(path, O_RDWR | O_NONBLOCK);
    this.#questions = new Socket({ fd, writable: false }).unref();
    createInterface({ input: this.#questions }).on('line', (line) => this.#heard(line));
  }

  #heard(line: string): void {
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
      fs.write(fd, `${lineOf(outcome)}\n`, () => fs.close(fd, () => {}));
    });
  }
}

function lineOf(outcome: Outcome<void>): string {
  if (outcome.ok) return ALLOW;
  const { message, hint } = outcome.error;
  return `${message}. ${hint ?? ''}`.replaceAll('\n', ' ');
}
