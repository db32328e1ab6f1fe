/** Implements `DedicatedConnection` for a socket that the native engine has released. */
import { closeSync } from 'node:fs';
import { sockets } from '../native.ts';
import type { DedicatedConnection } from '../ports/transport.ts';

export function wrapDedicatedSocket(fd: number): DedicatedConnection {
  let isOpen = true;
  let lastCounters = sockets.socketCounters(fd);
  return {
    fd: () => (isOpen ? fd : -1),
    counters: () => {
      if (isOpen) lastCounters = sockets.socketCounters(fd);
      return lastCounters;
    },
    close: () => {
      if (!isOpen) return;
      isOpen = false;
      lastCounters = sockets.socketCounters(fd);
      sockets.shutDownSocket(fd);
      closeSync(fd);
    },
  };
}
