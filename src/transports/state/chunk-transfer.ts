/**
 * Copies one chunk from a file on one host to a file on another, using the same native transfer
 * code as for VM memory.
 */
import { rm } from 'node:fs/promises';
import { acceptFile, createPageSet, DiskImage, mapRegion } from '../../native.ts';
import type {
  ChunkReceiveEvent,
  ChunkReceiver,
  ChunkTransfer,
} from '../../ports/group/shared-state.ts';
import type { Region } from '../../ports/memory.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { DwcpError } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { paddedBytes, toStateStorageError, withDescriptor } from './chunk-file.ts';

interface RunningTransfer {
  /** Settles once the transfer has closed its file. */
  readonly ended: Promise<void>;
  close(): void;
}

const CHUNK_TRANSFER_EPOCH = 1;
const TRANSFER_CANCELLED_ERROR = new DwcpError(
  'ERR_DWCP_CLOSED',
  'a transfer between hosts was cancelled before it finished; it carried data that an application had published to the cluster through the dwcp library',
);

/** Keeps a region and its transfer open until the first call of `end`, and then closes both. */
class TransferLifetime {
  end: (error: DwcpError | null) => void = () => {};
  #isOver = false;
  readonly #endResult = new Promise<DwcpError | null>((resolve) => {
    this.end = (error) => {
      this.#isOver = true;
      resolve(error);
    };
  });

  async runUntilEnded(region: Region, open: () => { close(): void }): Promise<void> {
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
  const lifetime = new TransferLifetime();
  const map = (fd: number): Region =>
    mapRegion({ fd, sizeBytes: paddedBytes(chunk), offsetBytes: 0 });
  const ended = withDescriptor(path, 'r+', map).then((region) => {
    return lifetime.runUntilEnded(region, () => {
      const pages = createPageSet(region.sizeBytes / PAGE_BYTES);
      pages.addAll();
      const sender = link.sendPages(
        { transferId, epoch: CHUNK_TRANSFER_EPOCH, region },
        (event) => {
          lifetime.end(event.type === 'failed' ? event.error : null);
        },
      );
      sender.send(pages);
      return sender;
    });
  });
  return { ended, close: () => lifetime.end(TRANSFER_CANCELLED_ERROR) };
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
  const lifetime = new TransferLifetime();
  const temporaryPath = `${path}.${transferId}`;
  const fileBytes = paddedBytes(chunk);
  const openImage = (fd: number): DiskImage => new DiskImage(fileBytes, undefined, fd);
  const written = withDescriptor(temporaryPath, 'w+', openImage).then(async (image) => {
    const region = image.writeRegion();
    const transferEnded = lifetime.runUntilEnded(region, () => {
      const receiver = link.receivePages(
        { transferId, epoch: CHUNK_TRANSFER_EPOCH, region },
        ({ error }) => lifetime.end(error),
      );
      listener({ type: 'ready' });
      return receiver;
    });
    await transferEnded.finally(() => image.close({ flushes: false }));
    const sha256 = Buffer.from(chunk.hash, 'hex');
    const expected = { fileBytes, sha256, hashedBytes: chunk.storedBytes };
    if (!(await acceptFile(temporaryPath, path, expected))) {
      const what = `received corrupt data from ${peer}: a part of "${state.name}", which an application on ${state.origin} published to the cluster, does not match the hash that ${state.origin} announced`;
      throw new DwcpError('ERR_DWCP_CORRUPT', what, {
        hint: 'Have the application publish the data again. If this repeats, check the disk and memory of the sending host.',
      });
    }
  });
  const ended = written.then(
    () => listener({ type: 'verified' }),
    async (error: unknown) => {
      listener({ type: 'failed', error: toStateStorageError(error) });
      await rm(temporaryPath, { force: true });
    },
  );
  return {
    ended,
    verify: () => lifetime.end(null),
    close: () => lifetime.end(TRANSFER_CANCELLED_ERROR),
  };
}
