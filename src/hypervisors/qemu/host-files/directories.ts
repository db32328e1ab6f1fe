/** Provides the directories for a VM's sockets and logs, where this host allows that. */

import { constants } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import type { SourcePermissions } from '../../../ports/qemu/process-setup.ts';
import type { Account } from '../../../ports/vmm/account.ts';
import { DEFAULT_ALLOWED_DIRECTORIES, type QemuAllowed } from '../../../ports/vmm/host.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { storage } from '../../storage/storage.ts';

export type Permissions = SourcePermissions[string];

export interface FileOwnershipPolicy {
  readonly permissions: SourcePermissions;
  /** The only account, besides the agent's, that may be given anything. */
  readonly account: Account | null;
}

const DEFAULT_DIRECTORY_MODE = 0o755;
const GROUP_OTHER_SEARCH_BITS = 0o011;
export const GROUP_AND_OTHER_BITS: number = 0o077;
/** Nothing that a peer asks for is writable by everybody, or has a set-id bit. */
const ALLOWED_MODE_BITS = 0o775;
/** Programs that run as root read their configuration from directories of these names. */
const CONFIG_DIRECTORY_PATTERN = /\/(?:systemd|udev|[^/]+\.d)(?:\/|$)/;

export async function permissionsOf(paths: readonly string[]): Promise<SourcePermissions> {
  const permissionsByPath: Record<string, Permissions> = {};
  for (const path of new Set(paths.flatMap(withAncestors))) {
    if (!(await storage.exists(path))) continue;
    const { uid, gid, mode } = await storage.stat(path);
    permissionsByPath[path] = { uid, gid, mode: mode & 0o777 };
  }
  return permissionsByPath;
}

/** Whether `path` lies below an allowed directory, after all symbolic links are followed. */
export async function isInAllowedDirectory(
  path: string,
  allowed: QemuAllowed = {},
): Promise<boolean> {
  const real = await realPath(path);
  const directories = allowed.directories ?? DEFAULT_ALLOWED_DIRECTORIES;
  // The directory that the path names comes first, because the storage of another may hang.
  const named = directories.filter((directory) => path.startsWith(join(directory, '/')));
  for (const directory of new Set([...named, ...directories])) {
    const allowedPrefix = join(await realPath(directory), '/');
    const isInside = `${real}/`.startsWith(allowedPrefix);
    if (isInside && !CONFIG_DIRECTORY_PATTERN.test(real.slice(allowedPrefix.length - 1)))
      return true;
  }
  return false;
}

export async function existsOrMayBeCreated(
  directory: string,
  allowed: QemuAllowed | undefined,
): Promise<boolean> {
  return (await storage.exists(directory)) || (await isInAllowedDirectory(directory, allowed));
}

/** Throws `ERR_DWCP_INCOMPATIBLE` for a directory that is missing and may not be created. */
export async function requireDirectoryAvailable(
  vm: string,
  path: string,
  allowed: QemuAllowed | undefined,
): Promise<void> {
  if (await existsOrMayBeCreated(path, allowed)) return;
  const what = `"${vm}" needs the directory ${path}, which this host lacks and may not create`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: `Run "${shell`mkdir -p ${path}`}" there, or add a directory above it to qemu.allow.directories.`,
  });
}

/**
 * Creates what is missing of a directory that passed `requireDirectoryAvailable`. What exists is
 * never changed.
 */
export async function createMissingDirectories(
  directory: string,
  owners: FileOwnershipPolicy,
): Promise<void> {
  for (const path of withAncestors(directory).reverse()) {
    if (await storage.exists(path)) continue;
    // Another VM that starts may have made it meanwhile.
    if (await storage.mkdir(path, 0o700).then(() => false, isAlreadyThere)) continue;
    // Go through a descriptor, because a local user could replace the name with a link.
    const created = await storage.open(path, constants.O_DIRECTORY | constants.O_NOFOLLOW);
    try {
      await storage.fchmod(
        created,
        ((owners.permissions[path]?.mode ?? DEFAULT_DIRECTORY_MODE) & ALLOWED_MODE_BITS) | 0o700,
      );
      await storage.fchown(created, ...chownIdsFor(path, owners));
    } finally {
      await storage.close(created);
    }
  }
}

/**
 * Gives a socket or log that QEMU has just created as root to the VM's user, if its `sourcePath` at
 * the source was theirs.
 */
export async function chownToVmUser(
  path: string,
  owners: FileOwnershipPolicy,
  sourcePath: string = path,
): Promise<void> {
  const stat = await storage.lstatIfPresent(path);
  if (owners.account === null || stat?.uid !== 0 || stat.nlink !== 1) return;
  if (stat.isSocket() || stat.isFile())
    await storage.lchown(path, ...chownIdsFor(sourcePath, owners));
}

/** Lets others pass through a private directory. What it hid so far stays private. */
export async function makeSearchable(directory: string): Promise<void> {
  const { mode } = await storage.stat(directory);
  if ((mode & GROUP_OTHER_SEARCH_BITS) === GROUP_OTHER_SEARCH_BITS) return;
  for (const name of (mode & GROUP_AND_OTHER_BITS) === 0 ? await storage.readdir(directory) : []) {
    const entry = await storage.lstatIfPresent(join(directory, name));
    if (entry === null || entry.isSymbolicLink() || entry.uid !== 0) continue;
    // A directory that is only searchable was opened on purpose.
    if ([0, GROUP_OTHER_SEARCH_BITS].includes(entry.mode & GROUP_AND_OTHER_BITS)) continue;
    await storage.chmod(join(directory, name), entry.mode & ~GROUP_AND_OTHER_BITS);
  }
  await storage.chmod(directory, mode | GROUP_OTHER_SEARCH_BITS);
}

function isAlreadyThere(error: NodeJS.ErrnoException): true {
  if (error.code !== 'EEXIST') throw error;
  return true;
}

/** The arguments of `chown`, in which -1 changes nothing. */
function chownIdsFor(
  path: string,
  { permissions, account }: FileOwnershipPolicy,
): [uid: number, gid: number] {
  const { uid = -1, gid = -1 } = permissions[path] ?? {};
  const groups = account === null ? [] : [account.group, ...account.groups];
  return [uid === account?.user.id ? uid : -1, groups.some(({ id }) => id === gid) ? gid : -1];
}

/** The path and the directories above it, nearest first. */
function withAncestors(path: string): string[] {
  return path === dirname(path) ? [] : [path, ...withAncestors(dirname(path))];
}

async function realPath(path: string): Promise<string> {
  const absolutePath = resolve(path);
  const existingAncestor = await storage.nearestExisting(absolutePath);
  return join(await storage.realpath(existingAncestor), relative(existingAncestor, absolutePath));
}
