/** The agent's side of a simulated pipe; see `src/transports/native-pipes.ts`. */
import type { PipeListener, PipeReader, PipeWriter } from '../../../src/ports/transport.ts';
import { joined, type LocalEnd } from './local-socket.ts';
import type { TransferHost } from './sending.ts';

const READ_BYTES_MAX = 256 * 1024;

interface PipeDependencies {
  readonly local: LocalEnd;
  readonly transfer: { close(): void };
  readonly later: TransferHost['later'];
}

export function pipeWriter({ local, transfer, later }: PipeDependencies): PipeWriter {
  let pending: { rest: Uint8Array; readonly done: () => void } | null = null;
  let isClosed = false;
  const flush = (): void => {
    if (pending === null || isClosed || local.isBroken) return;
    const { rest, done } = pending;
    pending.rest = rest.subarray(local.write(rest));
    if (pending.rest.length > 0) return;
    pending = null;
    later(() => isClosed || done());
  };
  local.subscribe(flush);
  return {
    write: (pieces, done) => {
      const bytes = joined(
        pieces,
        pieces.reduce((sum, { length }) => sum + length, 0),
      );
      // The socket copies with `slice`, which does not copy a Buffer.
      pending = { rest: new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length), done };
      flush();
    },
    close: () => {
      isClosed = true;
      transfer.close();
      local.close();
    },
  };
}

export function pipeReader(dependencies: PipeDependencies, onBytes: PipeListener): PipeReader {
  const { local, transfer, later } = dependencies;
  let isPaused = false;
  const drain = (): void => {
    while (!isPaused && local.unreadBytes > 0) isPaused = !onBytes(local.read(READ_BYTES_MAX));
  };
  local.subscribe(drain);
  return {
    resume: () => {
      if (!isPaused) return;
      isPaused = false;
      later(drain);
    },
    close: () => {
      transfer.close();
      local.close();
    },
  };
}
