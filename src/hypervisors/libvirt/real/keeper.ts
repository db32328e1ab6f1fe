/** The keeper: a process that only holds a connection to libvirtd open, and outlives the agent. */
import { spawn } from 'node:child_process';
import { readFileSync, statSync } from 'node:fs';
import type { Socket } from 'node:net';
import type { ProcessId } from '../../../ports/libvirt/daemon.ts';
import { assert } from '../../../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { identifyProcess } from '../../process/control.ts';
import { allPids, readTextIfPresent } from '../../process/find.ts';
import { parseStat } from '../../process/stat.ts';

/** The environment variable that holds a keeper's label. */
const KEEPER_LABEL_ENV_VARIABLE = 'DWCP_KEEPER_OF';

/** Agents in several mount namespaces may use one path, so the directory's inode tells them apart. */
export function keeperProcessLabel(dataDir: string, domain: string): string {
  const { dev, ino } = statSync(dataDir, { bigint: true });
  return `${dev}:${ino}:${domain}`;
}

export function findKeepers(label: string): readonly ProcessId[] {
  const isKeeperProcess = (pid: number): boolean =>
    // The name comes first, because reading the environment of a process that hangs may block.
    readTextIfPresent(`/proc/${pid}/comm`) === 'sleep\n' &&
    readTextIfPresent(`/proc/${pid}/environ`)
      .split('\0')
      .includes(`${KEEPER_LABEL_ENV_VARIABLE}=${label}`);
  return allPids()
    .filter(isKeeperProcess)
    .flatMap((pid) => identifyProcess(pid) ?? []);
}

export function startJobKeeper(socket: Socket, label: string, done: Completion<ProcessId>): void {
  const fail = (cause: unknown): void => {
    const message = `cannot start the keeper of libvirt's job: ${(cause as Error).message}`;
    setImmediate(done, failed<ProcessId>(new DwcpError('ERR_DWCP_LIMIT', message, { cause })));
  };
  try {
    // Node stops reading from a socket that is passed as an object, so pass its descriptor.
    const { fd } = (socket as unknown as { _handle: { fd: number } })._handle;
    const keeper = spawn('sleep', ['infinity'], {
      // Names it in `ps`. A program that serves several commands goes by the last part.
      argv0: 'dwcp-keeper/sleep',
      stdio: ['ignore', 'ignore', 'ignore', fd],
      env: { ...process.env, [KEEPER_LABEL_ENV_VARIABLE]: label },
      cwd: '/',
      detached: true,
    });
    keeper.once('error', fail).unref();
    const { pid } = keeper;
    if (pid === undefined) return;
    const stat = parseStat(readFileSync(`/proc/${pid}/stat`, 'latin1'));
    assert(stat !== null, 'a child that has not been reaped has a start time');
    setImmediate(done, succeeded({ pid, startTicks: stat.startTicks }));
  } catch (cause) {
    fail(cause);
  }
}
