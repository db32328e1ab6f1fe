/**
 * The real implementation of `DiskHost`: reads and writes the disk images of migrations on this
 * host.
 */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { DiskHost, ProcessDisks, SourceImage } from '../../../../ports/vmm/disk-host.ts';
import type { TargetImage } from '../../../../ports/vmm/disk-images.ts';
import { succeeded } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import { awaitOwnEventLoopTurn } from '../../../host/own-turn.ts';
import { openFdPathsOf } from '../../../process/find.ts';
import { requireOpenFilesAnswer } from '../../open-storage.ts';
import { realVolumeHost } from '../../volumes/host.ts';
import { REAL_IMAGE_FILE_OPERATIONS } from './files.ts';
import { type OpenImage, openImageToRead, openTarget } from './open-image.ts';
import type { ImageHost } from './qcow2-server.ts';
import { NbdReader } from './reader.ts';
import { ImageRecords } from './records.ts';
import { DiskSurveyReceiver, DiskSurveySender } from './survey.ts';
import { ImageWriter } from './writer.ts';

const RESERVED_TARGETS_BY_DATA_DIR = new Map<string, Set<TargetImage>>();

/** The images that an agent's migrations are writing. Its drivers share paths and space. */
export function reservedTargetsOf(dataDir: string): Set<TargetImage> {
  const targets = RESERVED_TARGETS_BY_DATA_DIR.get(dataDir) ?? new Set();
  RESERVED_TARGETS_BY_DATA_DIR.set(dataDir, targets);
  return targets;
}

export function realDiskHost(host: ImageHost): DiskHost {
  return {
    files: REAL_IMAGE_FILE_OPERATIONS,
    volumes: realVolumeHost(),
    records: new ImageRecords(host.dataDir),

    openReader: (disk, lane, socketPath) => new NbdReader(disk, lane, socketPath),
    openSourceImage: (disk, digestKey) =>
      sourceImage(openImageToRead({ ...host, digestKey }, disk)),
    openWriter: (target, digestKey, done) =>
      completeFromPromise(async () => {
        // Claiming the images and starting QEMU would otherwise make one long turn of the event loop.
        await awaitOwnEventLoopTurn();
        return new ImageWriter(await openTarget({ ...host, digestKey }, target), target.disk);
      }, done),
    sendReadySignal: (lane, done) => {
      const readySignalSender = new DiskSurveySender(lane, 0);
      completeFromPromise(() => readySignalSender.end(), done);
      return readySignalSender;
    },
    awaitReadySignal: (lane, done) => {
      const readySignalReceiver = new DiskSurveyReceiver(lane, 0);
      completeFromPromise(async () => void (await readySignalReceiver.awaitComplete()), done);
      return readySignalReceiver;
    },
  };
}

/**
 * The disk-related resources of a real QEMU process. Its NBD socket is placed in the VM's run
 * directory, which only the agent's user may enter.
 */
export function realProcessDisks(pid: number, runDirectory: string): ProcessDisks {
  const socketPath = join(runDirectory, 'nbd');
  return {
    socketPath,
    hasNbdSocket: () => existsSync(socketPath),
    openFiles: () => openFdPathsOf(pid) ?? [],
    requireImagesAnswer: (done) =>
      completeFromPromise(() => requireOpenFilesAnswer(pid, 'images'), done),
  };
}

function sourceImage(opening: Promise<OpenImage>): SourceImage {
  return {
    digests: (firstPage, pageCount, done) =>
      completeFromPromise(async () => {
        const { image } = await opening;
        return image.digests(firstPage, await image.scan(firstPage, pageCount));
      }, done),
    close: (done) =>
      completeFromPromise(
        async () => {
          const { image, close } = await opening;
          await close();
          await image.forgetDigests();
        },
        () => done(succeeded(undefined)),
      ),
  };
}
