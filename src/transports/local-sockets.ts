/**
 * Implements `LocalSockets`. Node accepts and connects, but leaves the VMs' data in the kernel for
 * native code to read.
 */
import { lchownSync, statSync, unlinkSync } from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import type { NativePageCache } from '../native.ts';
import type { LocalSockets, SocketAddress } from '../ports/local-sockets.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import { localConnectionOf } from './local-connection.ts';
import { peerUidOf } from './socket-owners.ts';

const OWNER_ONLY_UMASK = 0o177;
/** Nagle's algorithm is off: NBD replies and QEMU's page requests are small and latency-bound. */
const RELAY_SOCKET_OPTIONS = { allowHalfOpen: true, noDelay: true } as const;

export interface LocalSocketsOptions {
  readonly cache: NativePageCache | null;
  /**
   * The user who may connect besides root and this process's user. Unix sockets are chowned to this
   * user.
   */
  readonly uid: number | null;
  /** Called when a TCP connection is refused. `uid` is null if it came from another host. */
  readonly onUnauthorizedPeer: (address: SocketAddress, uid: number | null) => void;
}

export function createLocalSockets(options: LocalSocketsOptions): LocalSockets {
  const { cache, uid, onUnauthorizedPeer } = options;
  const allowedUids = new Set([0, process.geteuid?.(), uid]);
  return {
    listen: (address, onConnection, done) => {
      const server = createServer({ ...RELAY_SOCKET_OPTIONS, pauseOnConnect: true }, (socket) => {
        const connection = localConnectionOf(socket, cache);
        if ('path' in address) return onConnection(connection);
        const callerUid = peerUidOf(connection.fd);
        if (callerUid !== null && allowedUids.has(callerUid)) return onConnection(connection);
        connection.close();
        onUnauthorizedPeer(address, callerUid);
      });
      listenAt(server, address, uid, done);
    },
    dial: (address, done) => {
      const socket = connect({ ...address, ...RELAY_SOCKET_OPTIONS });
      // Pause the socket so that Node does not read from it: native code will read its data.
      socket.pause();
      socket.once('error', (error) => done(failed(connectFailedError(address, error))));
      socket.once('connect', () => {
        socket.removeAllListeners('error');
        done(succeeded(localConnectionOf(socket, cache)));
      });
    },
  };
}

function listenAt(
  server: Server,
  address: SocketAddress,
  uid: number | null,
  done: Completion<{ close(): void }>,
): void {
  server.once('listening', () => {
    try {
      if ('path' in address && uid !== null) lchownSync(address.path, uid, -1);
    } catch (error) {
      server.close();
      return done(failed(listenFailedError(address, error as NodeJS.ErrnoException)));
    }
    server.removeAllListeners('error');
    server.on('error', () => {});
    done(succeeded({ close: () => server.close() }));
  });
  server.once('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EADDRINUSE' || !('path' in address) || !isSocket(address.path)) {
      return done(failed(listenFailedError(address, error)));
    }
    probeListener(address, (isListening) => {
      if (isListening) return done(failed(listenFailedError(address, error)));
      unlinkSync(address.path);
      server.once('error', (retryError) => done(failed(listenFailedError(address, retryError))));
      listenOwnerOnly(server, address);
    });
  });
  listenOwnerOnly(server, address);
}

/**
 * Uses the umask so that the socket file is private from the start. Another user could connect
 * before a `chmod`.
 */
function listenOwnerOnly(server: Server, address: SocketAddress): void {
  const previousUmask = process.umask(OWNER_ONLY_UMASK);
  try {
    server.listen(address);
  } finally {
    process.umask(previousUmask);
  }
}

function isSocket(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isSocket() ?? false;
}

/**
 * Tests whether a process listens on the socket, whose file may be left over from a killed process.
 */
function probeListener(address: SocketAddress, onResult: (isListening: boolean) => void): void {
  const socket = connect({ ...address });
  socket.once('error', () => onResult(false));
  socket.once('connect', () => {
    socket.destroy();
    onResult(true);
  });
}

const formatSocketAddress = (address: SocketAddress): string =>
  'path' in address ? address.path : `${address.host}:${address.port}`;

function connectFailedError(address: SocketAddress, error: NodeJS.ErrnoException): DwcpError {
  const errno = error.code ?? 'error';
  return new DwcpError(
    'ERR_DWCP_PEER_UNREACHABLE',
    `cannot connect to ${formatSocketAddress(address)}: ${errno}`,
    {
      errno,
      hint: 'Check that the program that should listen there, usually QEMU, is running.',
    },
  );
}

const LISTEN_HINT_BY_ERRNO: Readonly<Record<string, string>> = {
  EACCES: "Make the socket's directory, and let this user write there. Ports below 1024 need root.",
  EPERM: 'Only root can give a socket to another user: run the relay as root, or as that user.',
};

function listenFailedError(address: SocketAddress, error: NodeJS.ErrnoException): DwcpError {
  const errno = error.code ?? 'error';
  return new DwcpError(
    'ERR_DWCP_CONFIG',
    `cannot listen on ${formatSocketAddress(address)}: ${errno}`,
    {
      errno,
      hint:
        LISTEN_HINT_BY_ERRNO[errno] ??
        'Choose another path or port, or stop the program that uses this one.',
    },
  );
}
