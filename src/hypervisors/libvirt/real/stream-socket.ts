/**
 * Chooses where the socket of a migration stream lies, so that a confined QEMU may create it.
 * SELinux lets QEMU write below /run/libvirt/qemu. AppArmor lets it use only a few file names
 * there, all of which contain the domain's name.
 */
import { randomBytes } from 'node:crypto';
import { chmodSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { StreamSocket } from '../../../ports/libvirt/host.ts';
import { readStartTicks } from '../../process-fence.ts';

/** The kernel allows 107, and the direct path appends two bytes for a second socket. */
const PATH_BYTES_MAX = 105;
const PID_RADIX = 36;
/** The largest pid has this many digits. A fixed width makes the limit on names the same on every host. */
const PID_DIGITS = 5;

/**
 * QEMU creates the socket, as a user that only libvirt knows. So everybody may write to the
 * directory, but nobody can list its parent to learn its name, or replace a socket in it.
 */
export function newStreamSocket(runDirectory: string, domain: string): StreamSocket {
  const parent = parentIn(runDirectory);
  mkdirSync(parent, { recursive: true });
  chmodSync(parent, 0o711);
  for (const name of readdirSync(parent)) {
    const isLeftOver = readStartTicks(Number.parseInt(name, PID_RADIX)) === null;
    if (isLeftOver) rmSync(join(parent, name), { recursive: true, force: true });
  }
  const directory = unusedDirectory(parent);
  mkdirSync(directory);
  chmodSync(directory, 0o1733);
  const path = grantedPath(directory, domain) ?? join(directory, 'stream');
  return {
    path,
    uri: `unix://${path.split('/').map(encodeURIComponent).join('/')}`,
    remove: () => rmSync(directory, { recursive: true, force: true }),
  };
}

/** The AppArmor rule that a domain needs if its name is too long for a socket's path. Else null. */
export function missingRule(runDirectory: string, domain: string): string | null {
  const parent = parentIn(runDirectory);
  return grantedPath(unusedDirectory(parent), domain) === undefined
    ? `${parent}/*/stream rw,`
    : null;
}

function parentIn(runDirectory: string): string {
  return join(runDirectory, 'qemu', 'dwcp');
}

function unusedDirectory(parent: string): string {
  const pid = process.pid.toString(PID_RADIX).padStart(PID_DIGITS, '0');
  return join(parent, `${pid}-${randomBytes(6).toString('base64url')}`);
}

/** The first name is the one that libvirt's profile has for a migration. The second is shorter. */
function grantedPath(directory: string, domain: string): string | undefined {
  return [`s.tunnelmigrate.dest.${domain}`, `${domain}.pid`]
    .map((name) => join(directory, name))
    .find((path) => Buffer.byteLength(path) <= PATH_BYTES_MAX);
}
