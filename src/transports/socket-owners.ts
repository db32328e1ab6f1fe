/** The local user or program that holds a socket, according to /proc. */
import { spawnSync } from 'node:child_process';
import { fstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { SocketAddress } from '../ports/local-sockets.ts';
import { nullOnError } from '../util/errors.ts';

/** The users that libvirt runs QEMU as: first Debian's and Ubuntu's, then that of other distributions. */
export const QEMU_USERS: readonly string[] = ['libvirt-qemu', 'qemu'];

const MAPPED_IPV4_PREFIX = /\b0{16}FFFF0000/g;
const TCP_LISTEN_STATE = '0A';
/**
 * How many times to try reading a socket table in /proc/net, because a read may miss a row if the
 * table changes meanwhile.
 */
const TABLE_READ_ATTEMPTS = 3;

/** The uid of a name or a number; null for a name that this host does not know. */
export function uidOf(user: string): number | null {
  if (/^\d{1,9}$/.test(user)) return Number(user);
  const { status, stdout } = spawnSync('id', ['-u', '--', user], { encoding: 'utf8' });
  return status === 0 ? Number(stdout) : null;
}

/** The uid that owns the other end of the TCP socket `fd`. Null if no process on this host does. */
export function peerUidOf(fd: number): number | null {
  const inode = String(fstatSync(fd).ino);
  for (let attempt = 0; attempt < TABLE_READ_ATTEMPTS; attempt += 1) {
    const rows = tcpRows();
    const localRow = rows.find((row) => row.inode === inode);
    const peerRow = rows.find(
      (row) => row.local === localRow?.remote && row.remote === localRow.local,
    );
    // The kernel lists a closed socket as owned by root, whoever created it, so its uid must not be
    // trusted.
    if (peerRow !== undefined) return peerRow.inode === '0' ? null : Number(peerRow.uid);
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
export function vmsListeningOn(address: SocketAddress): readonly ListeningVm[] {
  const sockets = new Set(listeningSocketInodes(address).map((inode) => `socket:[${inode}]`));
  // A process may exit while it is inspected.
  const holdsListeningSocket = (pid: string): boolean =>
    (nullOnError(() => readdirSync(`/proc/${pid}/fd`)) ?? []).some((fd) =>
      sockets.has(nullOnError(() => readlinkSync(`/proc/${pid}/fd/${fd}`)) ?? ''),
    );
  return (nullOnError(() => readdirSync('/proc')) ?? [])
    .filter((name) => /^\d+$/.test(name))
    .flatMap((pid) => {
      const command = nullOnError(() => readFileSync(`/proc/${pid}/cmdline`, 'utf8')) ?? '';
      const name = /\0-name\0(?:guest=)?([^,\0]+)/.exec(command)?.[1];
      return name !== undefined && holdsListeningSocket(pid)
        ? [{ name, startsPaused: command.includes('\0-S\0') }]
        : [];
    });
}

function listeningSocketInodes(address: SocketAddress): readonly string[] {
  const attempt = (): string[] =>
    'path' in address
      ? readProcNetTable('unix')
          .filter((row) => row.slice(7).join(' ') === address.path)
          .map((row) => row[6] ?? '')
      : tcpRows()
          .filter(
            ({ local, state }) =>
              state === TCP_LISTEN_STATE && Number.parseInt(local.slice(-4), 16) === address.port,
          )
          .map(({ inode }) => inode);
  let inodes: string[] = [];
  for (let attempts = 0; attempts < TABLE_READ_ATTEMPTS && inodes.length === 0; attempts += 1)
    inodes = attempt();
  return inodes;
}

function tcpRows(): Record<'local' | 'remote' | 'state' | 'uid' | 'inode', string>[] {
  return [...readProcNetTable('tcp'), ...readProcNetTable('tcp6')].map((row) => {
    const [, local = '', remote = '', state = '', , , , uid = '', , inode = ''] = row;
    return { local, remote, state, uid, inode };
  });
}

function readProcNetTable(table: string): string[][] {
  // A kernel may lack IPv6.
  const lines = (nullOnError(() => readFileSync(`/proc/net/${table}`, 'utf8')) ?? '')
    .replace(MAPPED_IPV4_PREFIX, '')
    .trim()
    .split('\n');
  return lines.slice(1).map((line) => line.trim().split(/\s+/));
}
