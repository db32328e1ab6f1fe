/** Opens a raw or qcow2 image for use by the native threads. */

import { constants } from 'node:fs';
import { DiskImage } from '../../../../native.ts';
import type { DigestKey } from '../../../../ports/memory.ts';
import type { TargetImage } from '../../../../ports/vmm/disk-images.ts';
import type { CopiedDisk, ImageLayer } from '../../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { storage, withFile } from '../../../storage/storage.ts';
import { type ImageHost, Qcow2Server } from './qcow2-server.ts';

/** The host that opens an image, and the key for the migration's page digests. */
export interface ImageHostWithDigestKey extends ImageHost {
  readonly digestKey: DigestKey;
}

export interface OpenImage {
  readonly image: DiskImage;
  readonly backingFiles: readonly string[];
  /**
   * Closes the image, after which dwcp cannot write to it. Resolves only if all writes are durable.
   */
  close(): Promise<void>;
}

export function openImageToRead(
  host: ImageHostWithDigestKey,
  disk: CopiedDisk,
): Promise<OpenImage> {
  return openImage(host, disk, disk.layers?.[0]?.file ?? disk.file, false, disk.layers?.slice(1));
}

/**
 * Opens the image that receives a migrated disk, and formats it first if it is a new qcow2 image.
 * The caller must already have reserved the image for this migration (see `claim`).
 */
export async function openTarget(
  host: ImageHostWithDigestKey,
  target: TargetImage,
): Promise<OpenImage> {
  const { disk, file, holds, base } = target;
  if (holds !== 'zeros' || disk.format === 'raw')
    return openImage(host, disk, file, holds !== 'medium');
  try {
    return await openImage(host, disk, file, true, undefined, (server) =>
      server.create(file, disk, base),
    );
  } catch (error) {
    if (base === null || !(error instanceof DwcpError && error.code === 'ERR_DWCP_QMP'))
      throw error;
    // QEMU could not use the backing image: a writer has locked it, or its own backing file is
    // missing. Create a standalone image instead, into which the whole disk is copied.
    if ((await storage.stat(file)).isFile()) await storage.truncate(file, 0);
    return openTarget(host, { ...target, base: null });
  }
}

async function openImage(
  host: ImageHostWithDigestKey,
  { format, sizeBytes }: CopiedDisk,
  file: string,
  isWritable: boolean,
  backing?: readonly ImageLayer[],
  prepare?: (server: Qcow2Server) => Promise<void>,
): Promise<OpenImage> {
  if (format === 'raw') return openRaw(file, sizeBytes, isWritable, host.digestKey);
  const server = await Qcow2Server.start(host);
  try {
    await prepare?.(server);
    const { location, backingFiles } = await server.serve(file, isWritable, backing);
    const image = new DiskImage(sizeBytes, host.digestKey, ...location);
    return { image, backingFiles, close: () => closeImageAndServer(image, server, isWritable) };
  } catch (error) {
    await server.end();
    throw error;
  }
}

function openRaw(
  file: string,
  sizeBytes: number,
  isWritable: boolean,
  key: DigestKey,
): Promise<OpenImage> {
  return withFile(file, isWritable ? constants.O_RDWR : constants.O_RDONLY, async ({ fd }) => {
    const image = new DiskImage(sizeBytes, key, fd);
    return { image, backingFiles: [], close: () => image.close({ flushes: isWritable }) };
  });
}

async function closeImageAndServer(
  image: DiskImage,
  server: Qcow2Server,
  shouldFlush: boolean,
): Promise<void> {
  try {
    await image.close({ flushes: shouldFlush });
    await server.closeImage();
  } catch (error) {
    await server.end();
    throw error;
  }
  // Do not wait for the helper QEMU to exit: it has closed the image, and waiting would add
  // downtime.
  server.end().catch(() => {});
}
