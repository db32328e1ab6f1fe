/**
 * Finds the swtpm processes of this host through `/proc`. It never connects to one, because a swtpm
 * that waits for a VM exits with its first client.
 */

import { basename, resolve } from 'node:path';
import type { SwtpmSettings } from '../../../ports/vmm/swtpm.ts';
import { type ProcessIdentity, readStartTicks } from '../../process/control.ts';
import {
  allPids,
  commandLine,
  descriptorLinks,
  linkTargetOf,
  readTextIfPresent,
} from '../../process/find.ts';
import { isSwtpmProgram } from '../../process/programs.ts';
import { storage } from '../../storage/storage.ts';
import { readSwtpmArguments } from '../../vmm/swtpm-arguments.ts';

export interface Swtpm extends SwtpmSettings {
  readonly process: ProcessIdentity;
  /** The paths at which it listens. They may lead through links. */
  readonly sockets: readonly string[];
  readonly hasClient: boolean;
}

/** The state directory of a swtpm that dwcp starts. */
export const INHERITED_STATE_DIRECTORY = '/proc/self/fd/3';

/** In `/proc/net/unix`: the state of a connected socket. */
const SOCKET_STATE_CONNECTED = '03';

export function allSwtpms(): readonly Swtpm[] {
  const pids = allPids().filter((pid) =>
    isSwtpmProgram(readTextIfPresent(`/proc/${pid}/comm`), linkTargetOf(`/proc/${pid}/exe`)),
  );
  const hostSockets = namedSockets();
  return pids.flatMap((pid) => {
    const links = descriptorLinks(pid);
    // A swtpm in another network namespace has none, and counts as another host's.
    const processSockets = hostSockets.filter(({ link }) => links.includes(link));
    const startTicks = readStartTicks(pid);
    if (processSockets.length === 0 || startTicks === null) return [];
    const workingDirectory = linkTargetOf(`/proc/${pid}/cwd`);
    const environmentVariable = (name: string): string | null =>
      new RegExp(`(?:^|\0)${name}=([^\0]+)`).exec(readTextIfPresent(`/proc/${pid}/environ`))?.[1] ??
      null;
    const settings = readSwtpmArguments(
      commandLine(pid),
      workingDirectory,
      environmentVariable('TPM_PATH'),
    );
    const isStateDirectoryInherited = settings.statePath === INHERITED_STATE_DIRECTORY;
    return {
      ...settings,
      statePath: isStateDirectoryInherited ? linkTargetOf(`/proc/${pid}/fd/3`) : settings.statePath,
      process: { pid, startTicks },
      // A daemon has left the directory in which it bound its socket.
      sockets: processSockets.flatMap(({ name }) =>
        [workingDirectory, environmentVariable('PWD') ?? workingDirectory].map((from) =>
          resolve(from, name),
        ),
      ),
      hasClient: processSockets.some(({ state }) => state === SOCKET_STATE_CONNECTED),
    };
  });
}

export async function swtpmsListeningAt(socket: string): Promise<readonly Swtpm[]> {
  const path = await realSocketPath(socket);
  const listeners = allSwtpms().map(async (swtpm) => {
    const namesakes = swtpm.sockets.filter((each) => basename(each) === basename(socket));
    return (await Promise.all(namesakes.map(realSocketPath))).includes(path) ? [swtpm] : [];
  });
  return (await Promise.all(listeners)).flat();
}

function namedSockets(): readonly { name: string; state: string; link: string }[] {
  // Read twice, because the kernel may skip a line if another socket closes during a read.
  const lines =
    `${readTextIfPresent('/proc/net/unix')}${readTextIfPresent('/proc/net/unix')}`.split('\n');
  return [...new Set(lines)].flatMap((line) => {
    const [, , , , , state = '', inode, ...name] = line.trim().split(/\s+/);
    return name.length === 0 ? [] : [{ name: name.join(' '), state, link: `socket:[${inode}]` }];
  });
}

/** Resolves the directory only, because the socket's file may have been removed. */
export async function realSocketPath(socket: string): Promise<string> {
  const directory = await storage.realpath(resolve(socket, '..')).catch(() => null);
  return directory === null ? socket : resolve(directory, basename(socket));
}
