/** Starts QEMU in its own session, so that the agent's exit sends it neither SIGHUP nor SIGCONT. */

import { spawn } from 'node:child_process';
import { closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { QemuBinary } from '../../ports/vmm/host.ts';
import { type OnProgress, SLOW_PROCESS_WAIT_MS_MAX } from '../../ports/vmm/progress.ts';
import { DwcpError, nullOnError } from '../../util/errors.ts';
import { toPromise } from '../../util/promised.ts';
import { attempt } from '../../util/steps.ts';
import { awaitOwnEventLoopTurn } from '../host/own-turn.ts';
import {
  identifyProcess,
  isAlive,
  kill,
  type ProcessIdentity,
  pollUntil,
} from '../process/control.ts';
import { moveOutOfAgentCgroup } from '../process/control-group.ts';
import { type OverdueReason, watchProgress } from '../process/progress.ts';
import { nullUnlessHung, storage } from '../storage/storage.ts';
import { Qmp, type QmpOptions } from './qmp.ts';
import { listenForReady } from './ready.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from './run-directory.ts';

export interface RunningQemu {
  readonly process: ProcessIdentity;
  readonly qmpPath: string;
}

/** The QEMU on the PATH. */
export const DEFAULT_QEMU: QemuBinary = { binary: 'qemu-system-x86_64', args: [], env: {} };

/** How long a starting QEMU may go without progress. */
const START_STALL_TIMEOUT_MS = 20_000;
/** The time that QEMU gets to exit after closing its socket. */
const EXIT_TIMEOUT_MS = 2_000;
const LOG_TAIL_BYTES = 800;
/** A page is charged to the cgroup that allocates it, so a QEMU that preallocates waits for its own. */
const WAIT_FOR_CGROUP_SCRIPT = 'read -r _ && ';
/** With the `cwd` option of `spawn`, the event loop would wait for that directory's storage. */
const CHANGE_DIRECTORY_SCRIPT = 'cd -P -- "$0" && ';
/** The exit statuses of a shell whose program is not executable, or missing. */
const CANNOT_RUN_EXIT_CODES = [126, 127];

/**
 * Resolves once it is safe to connect to QEMU. `@RUN@` in `args` stands for `runDirectory`.
 * `workingDirectory` becomes the working directory if it exists on this host. The `inheritedFds` descriptors are
 * numbered from 3. Rejects with `ERR_DWCP_QEMU_MISSING`, or with `ERR_DWCP_GUEST_FAILED` and the
 * tail of QEMU's log.
 */
export async function launchQemu(
  qemu: QemuBinary,
  args: readonly string[],
  runDirectory: string,
  workingDirectory: string = '',
  inheritedFds: readonly number[] = [],
  onProgress?: OnProgress,
): Promise<RunningQemu> {
  mkdirSync(runDirectory, { recursive: true, mode: 0o700 });
  const qmpPath = join(runDirectory, 'qmp');
  const expandedArgs = args.map((arg) => arg.replaceAll(RUN_DIRECTORY_PLACEHOLDER, runDirectory));
  const readyMonitor = await listenForReady(qmpPath).catch((cause: unknown) => {
    const what = `QEMU did not start: cannot create a socket in ${runDirectory}: ${cause}`;
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
      hint: 'Check the free space and permissions of the data directory.',
      cause,
    });
  });
  const qmp = ['-qmp', qmpArgument(runDirectory), ...readyMonitor.args];
  const command = [qemu.binary, ...qemu.args, ...expandedArgs, ...qmp];
  const start = {
    command,
    env: qemu.env,
    runDirectory,
    workingDirectory,
    inheritedFds,
    onProgress,
  };
  return {
    process: await spawnUntilReady(readyMonitor.answered, start).finally(readyMonitor.close),
    qmpPath,
  };
}

interface SpawnParameters {
  readonly command: readonly string[];
  readonly env: QemuBinary['env'];
  readonly runDirectory: string;
  readonly workingDirectory: string;
  readonly inheritedFds: readonly number[];
  readonly onProgress: OnProgress | undefined;
}

/**
 * Starts QEMU and resolves with its identity once `whenReady` has resolved. If the start fails, the
 * process is killed.
 */
async function spawnUntilReady(
  whenReady: Promise<void>,
  start: SpawnParameters,
): Promise<ProcessIdentity> {
  const { command, env, runDirectory, workingDirectory, inheritedFds } = start;
  const changesDirectory =
    ![process.cwd(), ''].includes(workingDirectory) && (await storage.exists(workingDirectory));
  await awaitOwnEventLoopTurn();
  const logFd = openSync(join(runDirectory, 'log'), 'w', 0o600);
  const mustWaitForCgroup = command.some((arg) => arg.includes('prealloc'));
  const script =
    (mustWaitForCgroup ? WAIT_FOR_CGROUP_SCRIPT : '') +
    (changesDirectory ? CHANGE_DIRECTORY_SCRIPT : '');
  const shell = ['/bin/sh', '-c', `${script}exec "$@" </dev/null`, workingDirectory || 'sh'];
  const [program = '', ...args] = script === '' ? command : [...shell, ...command];
  const child = spawn(program, args, {
    detached: true,
    stdio: [mustWaitForCgroup ? 'pipe' : 'ignore', logFd, logFd, ...inheritedFds],
    env: { ...process.env, ...env },
  });
  closeSync(logFd);
  child.unref();
  const abandon = (): void => void child.kill('SIGKILL');
  const isExited = (): boolean => child.exitCode !== null || child.signalCode !== null;
  let stopProgressWatch = (): void => {};
  const failure = new Promise<DwcpError>((resolve) => {
    const reportCannotRun = (cause: Error): void =>
      resolve(cannotRunError(command[0] ?? '', cause));
    stopProgressWatch = watchProgress({
      pid: () => child.pid ?? null,
      onProgress: ({ pid }) => start.onProgress?.({ pid, abandon }),
      limit: {
        stallMs: START_STALL_TIMEOUT_MS,
        onOverdue: (why) => resolve(startTimeoutError(why, runDirectory)),
      },
    });
    child.on('error', reportCannotRun);
    child.on('exit', (status, signal) => {
      if (script !== '' && CANNOT_RUN_EXIT_CODES.includes(status ?? 0))
        reportCannotRun(new Error(stderrTail(runDirectory)));
      else
        resolve(
          signal === 'SIGKILL'
            ? killedDuringStartError(runDirectory)
            : startFailedError(runDirectory),
        );
    });
  });
  const { pid } = child;
  if (pid !== undefined) await new Promise<void>((resolve) => moveOutOfAgentCgroup(pid, resolve));
  // Ignore write errors: if the waiting shell died, its exit reports that.
  child.stdin?.on('error', () => {}).end('\n');
  const error = await Promise.race([whenReady, failure]);
  stopProgressWatch();
  try {
    const processIdentity = error ? null : identifyProcess(pid ?? 0);
    if (processIdentity === null) throw error ?? startFailedError(runDirectory);
    return processIdentity;
  } catch (cause) {
    // An exiting process has no command line, so nobody could find it later and wait for it.
    const processIdentityOutcome = isExited() ? null : attempt(() => identifyProcess(pid ?? 0));
    abandon();
    const identity = processIdentityOutcome?.ok ? processIdentityOutcome.value : null;
    if (identity !== null) await new Promise((ended) => kill(identity, ended, start.onProgress));
    throw cause;
  }
}

function startFailedError(runDirectory: string): DwcpError {
  const why = stderrTail(runDirectory) || 'it exited, and its log is empty';
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU did not start: ${why}`, {
    hint: 'This host may lack a device, a file or a permission that the VM needs.',
  });
}

function startTimeoutError(why: OverdueReason, runDirectory: string): DwcpError {
  const [what, hint] =
    why === 'stalled'
      ? [
          `it made no progress for ${START_STALL_TIMEOUT_MS / 1000} s`,
          'In that time it used no processor time and took no memory, so it was waiting: probably for storage, or for the other end of a socket or pipe.',
        ]
      : [
          `it was still busy after ${SLOW_PROCESS_WAIT_MS_MAX / 60_000} minutes, which is the limit`,
          'If it preallocates its RAM, give the memory backend more prealloc-threads, or huge pages.',
        ];
  const message = `QEMU did not start, and was killed because ${what}${stderrSuffix(runDirectory)}`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', message, { hint });
}

function killedDuringStartError(runDirectory: string): DwcpError {
  const what = `QEMU did not start, because it was killed${stderrSuffix(runDirectory)}`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Check the kernel log for an out-of-memory kill.',
  });
}

/** The error for a QEMU that exited before we could connect. Null if it is still alive. */
export async function earlyExitError(
  process: ProcessIdentity,
  runDirectory: string,
): Promise<DwcpError | null> {
  const condition = { isSatisfied: () => !isAlive(process), canStillSucceed: () => true };
  const limits = { timeoutMs: EXIT_TIMEOUT_MS, timeoutMessage: 'it lives' };
  const hasEnded = await toPromise<void>((done) => pollUntil(condition, limits, done)).then(
    () => true,
    () => false,
  );
  if (!hasEnded) return null;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU did not start${stderrSuffix(runDirectory)}`, {
    hint: 'This host may lack a device, a file or a permission that the VM needs.',
  });
}

/** The tail of QEMU's log as a suffix for an error message. Empty when the log is empty. */
export function stderrSuffix(runDirectory: string): string {
  const output = stderrTail(runDirectory);
  return output === '' ? '' : `: ${output}`;
}

/**
 * The `-qmp` value. It is unique per run directory, so it identifies the process before the socket
 * exists.
 */
export function qmpArgument(runDirectory: string): string {
  return `unix:${join(runDirectory, 'qmp')},server=on,wait=off`;
}

/** The tail of QEMU's log. Empty when the log is empty or missing. */
export function stderrTail(runDirectory: string): string {
  return (
    nullOnError(() =>
      readFileSync(join(runDirectory, 'log'), 'utf8').trim().slice(-LOG_TAIL_BYTES),
    ) ?? ''
  );
}

export async function openQmp(options: QmpOptions): Promise<Qmp> {
  // Connecting looks the path up on the event loop, and an adopted VM's socket may be anywhere.
  await storage.identify(options.path).catch(nullUnlessHung);
  return toPromise((done) => Qmp.open(options, done));
}

function cannotRunError(binary: string, cause: NodeJS.ErrnoException): DwcpError {
  const what = `cannot run ${binary}: ${cause.message}`;
  if (!['ENOENT', 'EACCES', 'ENOTDIR'].includes(cause.code ?? 'ENOENT'))
    return new DwcpError('ERR_DWCP_GUEST_FAILED', what, { cause });
  return new DwcpError('ERR_DWCP_QEMU_MISSING', what, {
    hint: 'Install qemu-system-x86 (on Debian 12 from bookworm-backports), or name it as qemu.binary in the configuration; "dwcp doctor" shows how to fetch one.',
    cause,
  });
}
