/** The user and groups that a QEMU runs as, and their names on this host. */

import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { type Account, ID_MAX, type NamedId } from '../../../ports/vmm/account.ts';
import { nativeProgramPath } from '../../../util/checkout.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readTextIfPresent } from '../../process/find.ts';

export interface AccountIds {
  readonly uid: number;
  readonly gid: number;
  readonly groups: readonly number[];
}

export type GetentDatabase = 'passwd' | 'group';

/** The program of `native/account/main.cc`. */
export const ACCOUNT_HELPER_PATH: string = nativeProgramPath('dwcp-account');

const execFileAsync = promisify(execFile);
const EXEC_LIMITS = { timeout: 10_000 };
/** The exit status of `getent` when a key is not in the database. */
const EXIT_CODE_NOT_FOUND = 2;
/** The effective ids of a process. Null if it is gone. */
export function effectiveIdsOf(pid: number): AccountIds | null {
  const status = readTextIfPresent(`/proc/${pid}/status`);
  const numbers = (key: string): readonly number[] =>
    (new RegExp(`^${key}:.*`, 'm').exec(status)?.[0].match(/\d+/g) ?? []).map(Number);
  const [uid, gid] = [numbers('Uid')[1], numbers('Gid')[1]];
  return uid === undefined || gid === undefined ? null : { uid, gid, groups: numbers('Groups') };
}

/** The account of a running process. Null for root. */
export async function accountOf(pid: number): Promise<Account | null> {
  const ids = effectiveIdsOf(pid);
  return ids === null || ids.uid === 0 ? null : resolveAccountNames(ids);
}

/** Names the numbers as this host does. */
export async function resolveAccountNames({ uid, gid, groups }: AccountIds): Promise<Account> {
  const [users, groupEntries] = await Promise.all([
    lookUpEntries('passwd', [uid]),
    lookUpEntries('group', [gid, ...groups]),
  ]);
  const findOrUnnamed = (entries: readonly NamedId[], id: number): NamedId =>
    entries.find((entry) => entry.id === id) ?? { id, name: null };
  return {
    user: findOrUnnamed(users, uid),
    group: findOrUnnamed(groupEntries, gid),
    groups: groups.map((id) => findOrUnnamed(groupEntries, id)),
  };
}

/** The account that QEMU would take for `-run-with user=TEXT`. Null if this host has no such user. */
export async function accountNamed(text: string): Promise<Account | null> {
  const [, uid, gid] = (/^(\d{1,10}):(\d{1,10})$/.exec(text) ?? []).map(Number);
  if (uid !== undefined && gid !== undefined) {
    return Math.max(uid, gid) > ID_MAX ? null : resolveAccountNames({ uid, gid, groups: [gid] });
  }
  const [user] = await lookUpEntries('passwd', [text]);
  if (user === undefined || user.name !== text) return null;
  // The primary group comes first.
  const groups = (await runForOutput('id', ['-G', '--', text])).trim().split(' ').map(Number);
  return resolveAccountNames({ uid: user.id, gid: groups[0] ?? user.id, groups });
}

/** The entries for these names or numbers. `getent` also knows the users of LDAP and systemd. */
export async function lookUpEntries(
  database: GetentDatabase,
  keys: readonly (string | number)[],
): Promise<readonly NamedId[]> {
  const text = await runForOutput('getent', ['--', database, ...new Set(keys.map(String))]);
  const entries = [...text.matchAll(/^([^:\n]+):[^:\n]*:(\d+):/gm)];
  return entries.map(([, name = '', id]) => ({ id: Number(id), name }));
}

/** Those files, named below `root`, that the account could not open for writing. Needs root. */
export async function findUnwritableFiles(
  ids: AccountIds,
  root: string,
  files: readonly string[],
): Promise<readonly string[]> {
  if (files.length === 0) return [];
  const account = [ids.groups.join(), String(ids.uid), String(ids.gid)];
  const text = await runForOutput(ACCOUNT_HELPER_PATH, ['denied', ...account, root, ...files]);
  return files.filter((file) => `\n${text}`.includes(`\n${file}\n`));
}

export function formatNamedId({ id, name }: NamedId): string {
  return name === null ? String(id) : `${name} (${id})`;
}

async function runForOutput(program: string, args: readonly string[]): Promise<string> {
  try {
    return (await execFileAsync(program, args, EXEC_LIMITS)).stdout;
  } catch (cause) {
    const { code, stdout, message } = cause as Error & { code?: unknown; stdout: string };
    if (program === 'getent' && code === EXIT_CODE_NOT_FOUND) return stdout;
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', `cannot look up the user of a VM: ${message}`, {
      hint: 'Check that "getent passwd" works on this host, and that the agent runs as root.',
      cause,
    });
  }
}
