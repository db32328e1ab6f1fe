/** The directories and the cgroup that hold all files and processes of one lab. */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { DwcpError } from '../../../src/util/errors.ts';

/**
 * The hosts see parts of it at the same path, so it is where they may have a storage pool, and not in
 * /tmp. A process has one lab at a time.
 */
export const DIRECTORY: string = `/srv/dwcp-lab-${randomBytes(4).toString('hex')}`;

/** A shell script that kills the processes of the cgroup `$0`, and removes it. */
export const REMOVE_CGROUP = `
while [ -d "$0" ]; do
  echo 1 > "$0/cgroup.kill" || break
  find "$0" -depth -type d -exec rmdir {} + || sleep 0.05
done`;

export interface Workspace {
  /** Deleting the thousands of files of an installation from a disk can take a minute. */
  readonly inMemory: string;
  readonly cgroup: string;
  remove(): Promise<void>;
}

/** A separate process cleans up when its input closes, and so also if this process is killed. */
export function createWorkspace(): Workspace {
  const hierarchy = /^\S+ (\S+) cgroup2 rw/m.exec(readFileSync('/proc/mounts', 'utf8'))?.[1];
  if (process.getuid?.() !== 0 || hierarchy === undefined) {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'the libvirt lab needs root and cgroup v2', {
      hint: 'Run it as root, outside a container. It leaves the libvirt of this machine alone.',
    });
  }
  mkdirSync(DIRECTORY, { mode: 0o700 });
  const inMemory = mkdtempSync('/dev/shm/dwcp-lab-');
  const cgroup = join(hierarchy, basename(DIRECTORY));
  const script = `read _ ${REMOVE_CGROUP}; rm -rf --one-file-system "$@"`;
  const cleaner = spawn('sh', ['-c', script, cgroup, DIRECTORY, inMemory], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });
  const ended = once(cleaner, 'exit');
  mkdirSync(cgroup);
  return {
    inMemory,
    cgroup,
    async remove() {
      cleaner.stdin.end();
      await ended;
    },
  };
}
