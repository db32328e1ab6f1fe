/**
 * Implements `LocalSockets`. Node accepts and connects, but leaves the VMs' data in the kernel for
 * native code to read.
 */
import { lchownSync, statSync, unlinkSync } from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import type { NativePageCache } from '../native.ts';
import type { LocalSockets, Place } from '../ports/local-sockets.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import { connectionOf } from './local-connection.ts';
import { uidBehind } from './socket-owners.ts';

const OWNER_ONLY_UMASK = 0o177;
/** Nagle's algorithm is off: NBD replies and QEMU's page requests are small and latency-bound. */
const CARRIED = { allowHalfOpen: true, noDelay: true } as const;

export interface LocalSocketsOptions {
  readonly cache: NativePageCache | null;
  /**
   * The user who may connect besides root and this process's user. Unix sockets are chowned to this
   * user.
   */
  readonly uid: number | null;
  /** Called when a TCP connection is refused. `uid` is null if it came from another host. */
  readonly onStranger: (place: Place, uid: number | null) => void;
}

export function createLocalSockets(options: LocalSocketsOptions): LocalSockets {
  const { cache, uid, onStranger } = options;
  const welcome = new Set([0, process.geteuid?.(), uid]);
  return {
    listen: (place, onConnection, done) => {
      const server = createServer({ ...CARRIED, pauseOnConnect: true }, (socket) => {
        const connection = connectionOf(socket, cache);
        if ('path' in place) return onConnection(connection);
        const caller = uidBehind(connection.fd);
        if (caller !== null && welcome.has(caller)) return onConnection(connection);
        connection.close();
        onStranger(place, caller);
      });
      listenAt(server, place, uid, done);
    },
    dial: (place, done) => {
      const socket = connect({ ...place, ...CARRIED });
      // Pause the socket so that Node does not read from it: native code will read its data.
      socket.pause();
      socket.once('error', (error) => done(failed(unreachable(place, error))));
      socket.once('connect', () => {
        socket.removeAllListeners('error');
        done(succeeded(connectionOf(socket, cache)));
      });
    },
  };
}

function listenAt(
  server: Server,
  place: Place,
  uid: number | null,
  done: Completion<{ close(): void }>,
): void {
  server.once('listening', () => {
    try {
      if ('path' in place && uid !== null) lchownSync(place.path, uid, -1);
    } catch (error) {
      server.close();
      return done(failed(unusable(place, error as NodeJS.ErrnoException)));
    }
    server.removeAllListeners('error');
    server.on('error', () => {});
    done(succeeded({ close: () => server.close() }));
  });
  server.once('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EADDRINUSE' || !('path' in place) || !isSocket(place.path)) {
      return done(failed(unusable(place, error)));
    }
    whetherAnswered(place, (isAnswered) => {
      if (isAnswered) return done(failed(unusable(place, error)));
      unlinkSync(place.path);
      server.once('error', (again) => done(failed(unusable(place, again))));
      bind(server, place);
    });
  });
  bind(server, place);
}

/**
 * Uses the umask so that the socket file is private from the start. Another user could connect
 * before a `chmod`.
 */
function bind(server: Server, place: Place): void {
  const before = process.umask(OWNER_ONLY_UMASK);
  try {
    server.listen(place);
  } finally {
    process.umask(before);
  }
}

function isSocket(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isSocket() ?? false;
}

/**
 * Tests whether a process listens on the socket, whose file may be left over from a killed process.
 */
function whetherAnswered(place: Place, told: (isAnswered: boolean) => void): void {
  const socket = connect({ ...place });
  socket.once('error', () => told(false));
  socket.once('connect', () => {
    socket.destroy();
    told(true);
  });
}

const nameOf = (place: Place): string =>
  'path' in place ? place.path : `${place.host}:${place.port}`;

function unreachable(place: Place, error: NodeJS.ErrnoException): DwcpError {
  const errno = error.code ?? 'error';
  return new DwcpError(
    'ERR_DWCP_PEER_UNREACHABLE',
    `cannot connect to ${nameOf(place)}: ${errno}`,
    {
      errno,
      hint: 'Check that the program that should listen there, usually QEMU, is running.',
    },
  );
}

const HINTS: Readonly<Record<string, string>> = {
  EACCES: "Make the socket's directory, and let this user write there. Ports below 1024 need root.",
  EPERM: 'Only root can give a socket to another user: run the relay as root, or as that user.',
};

function unusable(place: Place, error: NodeJS.ErrnoException): DwcpError {
  const errno = error.code ?? 'error';
  return new DwcpError('ERR_DWCP_CONFIG', `cannot listen on ${nameOf(place)}: ${errno}`, {
    errno,
    hint: HINTS[errno] ?? 'Choose another path or port, or stop the program that uses this one.',
  });
}
