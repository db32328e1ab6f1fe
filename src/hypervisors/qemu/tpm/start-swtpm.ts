/** Starts a swtpm that outlives the agent, and exits when its QEMU does. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  closeSync,
  existsSync,
  lchownSync,
  mkdirSync,
  openSync,
  readdirSync,
  rmSync,
} from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { DwcpError } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { leaveOurGroup } from '../../control-group.ts';
import { isAlive, pollUntil, readStartTicks } from '../../process-control.ts';
import { isListening, textOf } from '../../vmm/find-process.ts';
import type { Account } from '../../vmm/host/account.ts';
import { RUN_DIRECTORY } from '../../vmm/run-directory.ts';
import { withTpmSocket } from './arguments.ts';
import { INHERITED_DIRECTORY } from './find-swtpm.ts';
import { type OwnSwtpm, writeTpmRecord } from './record.ts';
import type { TpmState } from './state.ts';

const SOCKETS = 'tpm';
const START_TIMEOUT_MS = 20_000;
const LOG_BYTES_SHOWN = 400;

/** A QEMU that is about to start. */
export interface TpmClient {
  readonly vm: string;
  readonly args: readonly string[];
  readonly runDirectory: string;
  /** Admits the account that QEMU will drop to. Null if it keeps the agent's. */
  readonly account: () => Promise<Account | null>;
}

export interface SwtpmStart extends Omit<TpmClient, 'account'> {
  readonly account: Account | null;
  readonly binary: string;
  /** A generation. It is removed again if it is unused when the swtpm is ended. */
  readonly state: TpmState;
  readonly isShared?: boolean;
  readonly hasMadeDirectory?: boolean;
}

/** The swtpm on the PATH. */
export function swtpmBinary(vm: string): string {
  const places = (process.env['PATH'] ?? '').split(delimiter).filter(Boolean);
  const binary = places.map((place) => resolve(place, 'swtpm')).find(existsSync);
  if (binary !== undefined) return binary;
  const what = `"${vm}" has a TPM, and swtpm is not installed on the host that is to run it`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Install it there: apt-get install swtpm',
  });
}

/** Resolves with the arguments that connect QEMU to it. After a failure, the caller must call `endOwnSwtpm`. */
export async function startSwtpm(start: SwtpmStart): Promise<readonly string[]> {
  const { vm, runDirectory, account, state, isShared = false, hasMadeDirectory = false } = start;
  const sockets = join(runDirectory, SOCKETS);
  // The name is unique, because the kernel lists the socket without its directory.
  const socket = randomBytes(4).toString('hex');
  const logPath = join(runDirectory, 'tpm.log');
  rmSync(sockets, { recursive: true, force: true });
  mkdirSync(sockets, { mode: 0o700 });
  if (account !== null) {
    const files = readdirSync(state.path).map((name) => join(state.path, name));
    for (const path of [...files, state.path, sockets]) {
      lchownSync(path, account.user.id, account.group.id);
    }
  }
  // swtpm drops to the VM's user before it opens anything, and that user may have no access to the
  // directories above these two. So it inherits both.
  const directory = openSync(state.path, 'r');
  const log = openSync(logPath, 'w', 0o600);
  const child = spawn(start.binary, swtpmArguments(start, socket), {
    cwd: sockets,
    detached: true,
    stdio: ['ignore', log, log, directory],
  });
  closeSync(log);
  closeSync(directory);
  let failure = '';
  child.on('error', ({ message }) => (failure = message)).unref();
  const { pid = 0 } = child;
  const ownSwtpm: OwnSwtpm = { isShared, hasMadeDirectory };
  const settings = { version: state.version, statePath: state.path, keys: [] };
  try {
    const process = { pid, startTicks: readStartTicks(pid) ?? 0 };
    writeTpmRecord(runDirectory, { ...settings, handsOverLock: false, process, own: ownSwtpm });
    if (pid !== 0) await new Promise<void>((done) => leaveOurGroup(pid, done));
    const condition = { holds: () => isListening(socket), isPossible: () => isAlive(process) };
    const limits = { timeoutMs: START_TIMEOUT_MS, timeoutMessage: 'it does not listen' };
    await toPromise<void>((done) => pollUntil(condition, limits, done));
    return withTpmSocket(start.args, join(RUN_DIRECTORY, SOCKETS, socket));
  } catch (cause) {
    child.kill('SIGKILL');
    const why = textOf(logPath).trim().slice(-LOG_BYTES_SHOWN) || failure || String(cause);
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `the swtpm of "${vm}" did not start: ${why}`, {
      hint: `Check that swtpm may write to ${state.directory} and ${runDirectory}; AppArmor may forbid it.`,
      cause,
    });
  }
}

function swtpmArguments({ state, account }: SwtpmStart, socket: string): readonly string[] {
  return [
    ...['socket', '--terminate', '--tpmstate', `dir=${INHERITED_DIRECTORY},mode=0600`],
    ...['--ctrl', `type=unixio,path=${socket},mode=0600`],
    ...(state.version === '2.0' ? ['--tpm2'] : []),
    // Given a name, swtpm also takes the user's groups.
    ...(account === null ? [] : ['--runas', account.user.name ?? String(account.user.id)]),
  ];
}
