/** The local user or program that holds a socket, according to /proc. */
import { spawnSync } from 'node:child_process';
import { fstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Place } from '../ports/local-sockets.ts';

/** The users that libvirt runs QEMU as: first Debian's and Ubuntu's, then that of other distributions. */
export const QEMU_USERS: readonly string[] = ['libvirt-qemu', 'qemu'];

const MAPPED_IPV4 = /\b0{16}FFFF0000/g;
const LISTENING = '0A';
/**
 * How many times to try reading a socket table in /proc/net, because a read may miss a row if the
 * table changes meanwhile.
 */
const LOOKS = 3;

/** The uid of a name or a number; null for a name that this host does not know. */
export function uidOf(user: string): number | null {
  if (/^\d{1,9}$/.test(user)) return Number(user);
  const { status, stdout } = spawnSync('id', ['-u', '--', user], { encoding: 'utf8' });
  return status === 0 ? Number(stdout) : null;
}

/** The uid that owns the other end of the TCP socket `fd`. Null if no process on this host does. */
export function uidBehind(fd: number): number | null {
  const inode = String(fstatSync(fd).ino);
  for (let look = 0; look < LOOKS; look += 1) {
    const rows = tcpRows();
    const ours = rows.find((row) => row.inode === inode);
    const theirs = rows.find((row) => row.local === ours?.remote && row.remote === ours.local);
    // The kernel lists a closed socket as owned by root, whoever created it, so its uid must not be
    // trusted.
    if (theirs !== undefined) return theirs.inode === '0' ? null : Number(theirs.uid);
  }
  return null;
}

export interface ListeningVm {
  readonly name: string;
  /**
   * QEMU was started with `-S`, as libvirt does, so the VM does not resume by itself after it has
   * arrived.
   */
  readonly startsPaused: boolean;
}

/** Each QEMU with a `-name` that listens on this path, or on this port of any address. */
export function vmsListeningOn(place: Place): readonly ListeningVm[] {
  const sockets = new Set(listeners(place).map((inode) => `socket:[${inode}]`));
  const listens = (pid: string): boolean =>
    orElse([], () => readdirSync(`/proc/${pid}/fd`)).some((fd) =>
      sockets.has(orElse('', () => readlinkSync(`/proc/${pid}/fd/${fd}`))),
    );
  return orElse([], () => readdirSync('/proc'))
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      const command = textOf(`/proc/${pid}/cmdline`);
      const name = /\0-name\0(?:guest=)?([^,\0]+)/.exec(command)?.[1];
      return name !== undefined && listens(pid)
        ? [{ name, startsPaused: command.includes('\0-S\0') }]
        : [];
    });
}

function listeners(place: Place): readonly string[] {
  const look = (): string[] =>
    'path' in place
      ? rowsOf('unix')
          .filter((row) => row.slice(7).join(' ') === place.path)
          .map((row) => row[6] ?? '')
      : tcpRows()
          .filter(
            ({ local, state }) =>
              state === LISTENING && Number.parseInt(local.slice(-4), 16) === place.port,
          )
          .map(({ inode }) => inode);
  let inodes: string[] = [];
  for (let looks = 0; looks < LOOKS && inodes.length === 0; looks += 1) inodes = look();
  return inodes;
}

function tcpRows(): Record<'local' | 'remote' | 'state' | 'uid' | 'inode', string>[] {
  return [...rowsOf('tcp'), ...rowsOf('tcp6')].map((row) => {
    const [, local = '', remote = '', state = '', , , , uid = '', , inode = ''] = row;
    return { local, remote, state, uid, inode };
  });
}

function rowsOf(table: string): string[][] {
  const lines = textOf(`/proc/net/${table}`).replace(MAPPED_IPV4, '').trim().split('\n');
  return lines.slice(1).map((line) => line.trim().split(/\s+/));
}

const textOf = (path: string): string => orElse('', () => readFileSync(path, 'utf8'));

/**
 * Ignores read errors, because a process may exit while it is inspected, and a kernel may lack
 * IPv6.
 */
function orElse<T>(otherwise: T, read: () => T): T {
  try {
    return read();
  } catch {
    return otherwise;
  }
}
