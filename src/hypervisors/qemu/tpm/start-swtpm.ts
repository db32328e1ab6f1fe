/** Starts a swtpm that outlives the agent, and exits when its QEMU does. */

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { closeSync, existsSync, mkdirSync, openSync, rmSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import type { Account } from '../../../ports/vmm/account.ts';
import { DwcpError } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { isAlive, pollUntil, readStartTicks } from '../../process/control.ts';
import { moveOutOfAgentCgroup } from '../../process/control-group.ts';
import { isListening, readTextOrEmpty } from '../../process/find.ts';
import { storage } from '../../storage/storage.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { withTpmSocket } from './arguments.ts';
import { INHERITED_STATE_DIRECTORY } from './find-swtpm.ts';
import { type AgentStartedSwtpm, writeTpmRecord } from './record.ts';
import type { TpmState } from './state.ts';

const SOCKET_DIRECTORY_NAME = 'tpm';
const START_TIMEOUT_MS = 20_000;
const LOG_BYTES_SHOWN = 400;

/** A QEMU that is about to start. */
export interface QemuNeedingTpm {
  readonly vm: string;
  readonly args: readonly string[];
  readonly runDirectory: string;
  /** Admits the account that QEMU will drop to. Null if it keeps the agent's. */
  readonly account: () => Promise<Account | null>;
}

export interface SwtpmStartOptions extends Omit<QemuNeedingTpm, 'account'> {
  readonly account: Account | null;
  readonly binary: string;
  /** A generation. It is removed again if it is unused when the swtpm is ended. */
  readonly state: TpmState;
  readonly isShared?: boolean;
  readonly hasMadeDirectory?: boolean;
}

/** The swtpm on the PATH. */
export function swtpmBinary(vm: string): string {
  const searchDirectories = (process.env['PATH'] ?? '').split(delimiter).filter(Boolean);
  const binary = searchDirectories.map((place) => resolve(place, 'swtpm')).find(existsSync);
  if (binary !== undefined) return binary;
  const what = `"${vm}" has a TPM, and swtpm is not installed on the host that is to run it`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Install it there: apt-get install swtpm',
  });
}

/**
 * Resolves with the arguments that connect QEMU to it. After a failure, the caller must call
 * `killAgentStartedSwtpm`.
 */
export async function startSwtpm(start: SwtpmStartOptions): Promise<readonly string[]> {
  const { vm, runDirectory, account, state, isShared = false, hasMadeDirectory = false } = start;
  const socketDirectory = join(runDirectory, SOCKET_DIRECTORY_NAME);
  // The name is unique, because the kernel lists the socket without its directory.
  const socket = randomBytes(4).toString('hex');
  const logPath = join(runDirectory, 'tpm.log');
  rmSync(socketDirectory, { recursive: true, force: true });
  mkdirSync(socketDirectory, { mode: 0o700 });
  if (account !== null) {
    const files = (await storage.readdir(state.path)).map((name) => join(state.path, name));
    for (const path of [...files, state.path, socketDirectory]) {
      await storage.lchown(path, account.user.id, account.group.id);
    }
  }
  // swtpm drops to the VM's user before it opens anything, and that user may have no access to the
  // directories above these two. So it inherits both.
  const stateDirectory = await storage.open(state.path);
  const logFd = openSync(logPath, 'w', 0o600);
  const child = spawn(start.binary, swtpmArguments(start, socket), {
    cwd: socketDirectory,
    detached: true,
    stdio: ['ignore', logFd, logFd, stateDirectory.fd],
  });
  closeSync(logFd);
  storage.close(stateDirectory).catch(() => {});
  let spawnErrorMessage = '';
  child.on('error', ({ message }) => (spawnErrorMessage = message)).unref();
  const { pid = 0 } = child;
  const agentStartedSwtpm: AgentStartedSwtpm = { isShared, hasMadeDirectory };
  const settings = { version: state.version, statePath: state.path, keys: [] };
  try {
    const process = { pid, startTicks: readStartTicks(pid) ?? 0 };
    writeTpmRecord(runDirectory, {
      ...settings,
      handsOverLock: false,
      process,
      own: agentStartedSwtpm,
    });
    if (pid !== 0) await new Promise<void>((done) => moveOutOfAgentCgroup(pid, done));
    const condition = {
      isSatisfied: () => isListening(socket),
      canStillSucceed: () => isAlive(process),
    };
    const limits = { timeoutMs: START_TIMEOUT_MS, timeoutMessage: 'it does not listen' };
    await toPromise<void>((done) => pollUntil(condition, limits, done));
    return withTpmSocket(
      start.args,
      join(RUN_DIRECTORY_PLACEHOLDER, SOCKET_DIRECTORY_NAME, socket),
    );
  } catch (cause) {
    child.kill('SIGKILL');
    const why =
      readTextOrEmpty(logPath).trim().slice(-LOG_BYTES_SHOWN) || spawnErrorMessage || String(cause);
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `the swtpm of "${vm}" did not start: ${why}`, {
      hint: `Check that swtpm may write to ${state.directory} and ${runDirectory}; AppArmor may forbid it.`,
      cause,
    });
  }
}

function swtpmArguments({ state, account }: SwtpmStartOptions, socket: string): readonly string[] {
  return [
    ...['socket', '--terminate', '--tpmstate', `dir=${INHERITED_STATE_DIRECTORY},mode=0600`],
    ...['--ctrl', `type=unixio,path=${socket},mode=0600`],
    ...(state.version === '2.0' ? ['--tpm2'] : []),
    // Given a name, swtpm also takes the user's groups.
    ...(account === null ? [] : ['--runas', account.user.name ?? String(account.user.id)]),
  ];
}
