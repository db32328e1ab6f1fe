/**
 * Copies one chunk from a file on one host to a file on another, using the same native transfer
 * code as for VM memory.
 */
import { rename, rm } from 'node:fs/promises';
import { createPageSet, DiskImage, mapRegion } from '../../native.ts';
import type {
  ChunkReceiveEvent,
  ChunkReceiver,
  ChunkTransfer,
} from '../../ports/group/shared-state.ts';
import type { Region } from '../../ports/memory.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { DwcpError } from '../../util/errors.ts';
import { PAGE_BYTES, paddedBytes, readVerifiedChunk, shelfError, withFile } from './chunk-file.ts';

interface RunningTransfer {
  /** Settles once the transfer has closed its file. */
  readonly ended: Promise<void>;
  close(): void;
}

const EPOCH = 1;
const CLOSED = new DwcpError(
  'ERR_DWCP_CLOSED',
  'a transfer between hosts was cancelled before it finished; it carried data that an application had published to the cluster through the dwcp library',
);

/** Keeps a region and its transfer open until the first call of `end`, and then closes both. */
class OpenTransfer {
  end: (error: DwcpError | null) => void = () => {};
  #isOver = false;
  readonly #endResult = new Promise<DwcpError | null>((resolve) => {
    this.end = (error) => {
      this.#isOver = true;
      resolve(error);
    };
  });

  async carry(region: Region, open: () => { close(): void }): Promise<void> {
    try {
      const transfer = this.#isOver ? null : open();
      const error = await this.#endResult;
      transfer?.close();
      if (error !== null) throw error;
    } finally {
      region.close();
    }
  }
}

export function serveChunk(
  path: string,
  link: BulkLink,
  { chunk, transferId }: ChunkTransfer,
): RunningTransfer {
  const carriage = new OpenTransfer();
  const ended = withFile(path, 'r+', ({ fd }) => {
    const region = mapRegion({ fd, sizeBytes: paddedBytes(chunk), offsetBytes: 0 });
    return carriage.carry(region, () => {
      const pages = createPageSet(region.sizeBytes / PAGE_BYTES);
      pages.addAll();
      const sender = link.sendPages({ transferId, epoch: EPOCH, region }, (event) => {
        carriage.end(event.type === 'failed' ? event.error : null);
      });
      sender.send(pages);
      return sender;
    });
  });
  return { ended, close: () => carriage.end(CLOSED) };
}

/**
 * Receives a chunk into a temporary file, which is renamed to `path` only once it is verified and
 * durable.
 */
export function receiveChunkToFile(
  path: string,
  link: BulkLink,
  { state, chunk, peer, transferId }: ChunkTransfer,
  listener: (event: ChunkReceiveEvent) => void,
): ChunkReceiver & RunningTransfer {
  const carriage = new OpenTransfer();
  const part = `${path}.${transferId}`;
  const written = withFile(part, 'w+', async (file) => {
    await file.truncate(paddedBytes(chunk));
    const image = new DiskImage(paddedBytes(chunk), null, file.fd);
    const region = image.writeRegion();
    const carried = carriage.carry(region, () => {
      const receiver = link.receivePages({ transferId, epoch: EPOCH, region }, ({ error }) =>
        carriage.end(error),
      );
      listener({ type: 'ready' });
      return receiver;
    });
    await carried.finally(() => image.close({ flushes: false }));
    if ((await readVerifiedChunk(file, chunk)) === null) {
      const what = `received corrupt data from ${peer}: a part of "${state.name}", which an application on ${state.origin} published to the cluster, does not match the hash that ${state.origin} announced`;
      throw new DwcpError('ERR_DWCP_CORRUPT', what, {
        hint: 'Have the application publish the data again. If this repeats, check the disk and memory of the sending host.',
      });
    }
    await file.datasync();
    await rename(part, path);
  });
  const ended = written.then(
    () => listener({ type: 'verified' }),
    async (error: unknown) => {
      listener({ type: 'failed', error: shelfError(error) });
      await rm(part, { force: true });
    },
  );
  return { ended, verify: () => carriage.end(null), close: () => carriage.end(CLOSED) };
}
