/**
 * Chooses where the socket of a migration stream lies, so that a confined QEMU may create it.
 * SELinux lets QEMU write below /run/libvirt/qemu. AppArmor lets it use only a few file names
 * there, all of which contain the domain's name.
 */
import { randomBytes } from 'node:crypto';
import {
  chmodSync,
  closeSync,
  constants,
  fstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  rmSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import type { StreamSocket } from '../../../ports/libvirt/host.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readStartTicks } from '../../process/control.ts';

/** The kernel allows 107, and the direct path appends two bytes for a second socket. */
const STREAM_SOCKET_PATH_BYTES_MAX = 105;
const PID_RADIX = 36;
/** The largest pid has this many digits. A fixed width makes the limit on names the same on every host. */
const PID_DIGITS = 5;

/**
 * QEMU creates the socket, as a user that only libvirt knows. So everybody may write to the
 * directory, but nobody can list its parent to learn its name, or replace a socket in it.
 */
export function newStreamSocket(runDirectory: string, domain: string): StreamSocket {
  const parent = socketParentDirectory(runDirectory);
  const directory = uniqueDirectoryPath(parent);
  withAgentOwnedDirectory(parent, (descriptorPath) => {
    chmodSync(descriptorPath, 0o711);
    for (const name of readdirSync(descriptorPath).filter(isDeadAgentDirectory))
      rmSync(join(descriptorPath, name), { recursive: true, force: true });
    mkdirSync(join(descriptorPath, basename(directory)));
    chmodSync(join(descriptorPath, basename(directory)), 0o1733);
  });
  const path = appArmorAllowedPath(directory, domain) ?? join(directory, 'stream');
  return {
    path,
    uri: `unix://${path.split('/').map(encodeURIComponent).join('/')}`,
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}

/** The AppArmor rule that a domain needs if its name is too long for a socket's path. Else null. */
export function missingAppArmorRule(runDirectory: string, domain: string): string | null {
  const parent = socketParentDirectory(runDirectory);
  return appArmorAllowedPath(uniqueDirectoryPath(parent), domain) === undefined
    ? `${parent}/*/stream rw,`
    : null;
}

/** QEMU's user owns the directory above, and could put a link or a directory of its own here. */
function withAgentOwnedDirectory(path: string, use: (descriptorPath: string) => void): void {
  mkdirSync(path, { recursive: true });
  const descriptor = openSync(path, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  try {
    if (fstatSync(descriptor).uid !== process.geteuid?.()) {
      const hint = 'Remove it, and migrate again.';
      throw new DwcpError('ERR_DWCP_STORAGE', `${path} belongs to another user`, { hint });
    }
    use(`/proc/self/fd/${descriptor}`);
  } finally {
    closeSync(descriptor);
  }
}

function isDeadAgentDirectory(name: string): boolean {
  return readStartTicks(Number.parseInt(name, PID_RADIX)) === null;
}

function socketParentDirectory(runDirectory: string): string {
  return join(runDirectory, 'qemu', 'dwcp');
}

function uniqueDirectoryPath(parent: string): string {
  const pid = process.pid.toString(PID_RADIX).padStart(PID_DIGITS, '0');
  return join(parent, `${pid}-${randomBytes(6).toString('base64url')}`);
}

/** The first name is the one that libvirt's profile has for a migration. The second is shorter. */
function appArmorAllowedPath(directory: string, domain: string): string | undefined {
  return [`s.tunnelmigrate.dest.${domain}`, `${domain}.pid`]
    .map((name) => join(directory, name))
    .find((path) => Buffer.byteLength(path) <= STREAM_SOCKET_PATH_BYTES_MAX);
}
