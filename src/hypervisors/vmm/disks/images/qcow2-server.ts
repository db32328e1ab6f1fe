/**
 * A helper QEMU without a machine that creates one qcow2 image and serves it over NBD, or opens the
 * files of a stopped VM. That leaves
 * the format to QEMU and needs no further program on the host. It is separate from the destination
 * QEMU, so that the latter can die and be replaced.
 */
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ImageLocation } from '../../../../native.ts';
import type {
  BackingLayer,
  CopiedDisk,
  ImageLayer,
} from '../../../../ports/vmm/disk-parameters.ts';
import type { QemuBinary } from '../../../../ports/vmm/host.ts';
import { findBlockNode } from '../../../../protocols/vmm/disks/block-nodes.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { toPromise } from '../../../../util/promised.ts';
import { kill, type ProcessIdentity } from '../../../process/control.ts';
import { isDevice } from '../../../storage/image-files.ts';
import { resolveImagePath } from '../../inventory.ts';
import { launchQemu, openQmp } from '../../launch.ts';
import type { Qmp } from '../../qmp.ts';
import { makeRunDirectory, removeRunDirectory } from '../../run-directory.ts';

export interface ImageHost {
  readonly dataDir: string;
  readonly qemu: QemuBinary;
}

const HELPER_QEMU_ARGS = [
  ...['-machine', 'none', '-nodefaults', '-display', 'none', '-name', 'dwcp-image'],
  ...['-sandbox', 'on,obsolete=deny,elevateprivileges=deny,spawn=deny'],
];
const IMAGE_NODE_NAME = 'image';
const CREATE_TIMEOUT_MS = 30_000;
const JOB_POLL_MS = 5;

export class Qcow2Server {
  readonly #qmp: Qmp;
  readonly #process: ProcessIdentity;
  /**
   * This helper QEMU's directory. It is laid out like a VM's run directory, so that a restarted
   * agent finds the leftover process and kills it.
   */
  readonly runDirectory: string;

  static async start({ dataDir, qemu }: ImageHost): Promise<Qcow2Server> {
    const runDirectory = makeRunDirectory(dataDir);
    let startedProcess: ProcessIdentity | null = null;
    try {
      const { process, qmpPath } = await launchQemu(qemu, HELPER_QEMU_ARGS, runDirectory);
      startedProcess = process;
      const qmp = await openQmp({ path: qmpPath, onEvent: () => {}, onClose: () => {} });
      return new Qcow2Server(qmp, process, runDirectory);
    } catch (error) {
      await killHelperAndCleanUp(startedProcess, runDirectory);
      throw error;
    }
  }

  private constructor(qmp: Qmp, process: ProcessIdentity, runDirectory: string) {
    this.#qmp = qmp;
    this.#process = process;
    this.runDirectory = runDirectory;
  }

  get monitor(): Pick<Qmp, 'execute'> {
    return this.#qmp;
  }

  get pid(): number {
    return this.#process.pid;
  }

  /** Opens a file of any format as a read-only raw disk. */
  async openRaw(nodeName: string, filename: string): Promise<void> {
    const node = { driver: 'raw', 'node-name': nodeName, file: await fileNode(filename) };
    await this.#qmp.ask('blockdev-add', { ...node, 'read-only': true });
  }

  /**
   * Formats `filename` as qcow2, with `base` as its backing file. It must be an existing empty
   * file, or a device.
   */
  async create(filename: string, disk: CopiedDisk, base: BackingLayer | null): Promise<void> {
    const options = {
      driver: 'qcow2',
      file: await fileNode(filename),
      size: disk.sizeBytes,
      ...(disk.clusterBytes === null ? {} : { 'cluster-size': disk.clusterBytes }),
      ...(base === null ? {} : { 'backing-file': base.file, 'backing-fmt': base.format }),
    };
    await this.#qmp.ask('blockdev-create', { 'job-id': 'create', options });
    const error = await this.#awaitCreateJobError();
    if (error !== null)
      throw new DwcpError('ERR_DWCP_STORAGE', `cannot create the image ${filename}: ${error}`, {
        hint: 'Check the free space and permissions on the destination, or choose another path with --disk NAME=PATH.',
      });
  }

  /**
   * Exports the image over NBD. A read-only export ignores locks, because a frozen QEMU may still
   * hold them. `backing` overrides the backing files that the image's header names.
   */
  async serve(
    filename: string,
    writable: boolean,
    backing?: readonly ImageLayer[],
  ): Promise<{ readonly location: ImageLocation; readonly backingFiles: readonly string[] }> {
    const qmp = this.#qmp;
    const path = join(this.runDirectory, 'nbd');
    const file = await fileNode(filename);
    const access = writable ? { discard: 'unmap' } : { 'read-only': true, 'force-share': true };
    const below = backing === undefined ? {} : { backing: await backingNode(backing) };
    await qmp.ask('blockdev-add', {
      driver: 'qcow2',
      'node-name': IMAGE_NODE_NAME,
      file,
      ...access,
      ...below,
    });
    await qmp.ask('nbd-server-start', { addr: { type: 'unix', data: { path } } });
    await qmp.ask('block-export-add', {
      type: 'nbd',
      id: IMAGE_NODE_NAME,
      'node-name': IMAGE_NODE_NAME,
      writable,
    });
    const node = findBlockNode(await qmp.ask('query-named-block-nodes'), IMAGE_NODE_NAME);
    // A former copy's dirty bitmaps are outdated, and would clash with those that the VM brings.
    for (const { name } of writable ? (node?.bitmaps ?? []) : [])
      await qmp.ask('block-dirty-bitmap-remove', { node: IMAGE_NODE_NAME, name });
    const backingLayers = node?.chain.slice(1) ?? [];
    return {
      location: [path, IMAGE_NODE_NAME],
      backingFiles: backingLayers.map((image) => resolveImagePath(image.file, '.')),
    };
  }

  /**
   * Closes the image cleanly and releases its locks, which is faster than waiting for the process
   * to exit.
   */
  async closeImage(): Promise<void> {
    await this.#qmp.ask('nbd-server-stop');
    await this.#qmp.ask('blockdev-del', { 'node-name': IMAGE_NODE_NAME });
  }

  end(): Promise<void> {
    this.#qmp.close();
    return killHelperAndCleanUp(this.#process, this.runDirectory);
  }

  async #awaitCreateJobError(): Promise<string | null> {
    const deadlineMs = performance.now() + CREATE_TIMEOUT_MS;
    while (performance.now() < deadlineMs) {
      const [job] =
        await this.#qmp.ask<readonly { status: string; error?: string }[]>('query-jobs');
      if (job?.status === 'concluded') return job.error ?? null;
      await delay(JOB_POLL_MS);
    }
    return `QEMU did not finish within ${CREATE_TIMEOUT_MS} ms`;
  }
}

async function fileNode(filename: string): Promise<object> {
  return { driver: (await isDevice(filename)) ? 'host_device' : 'file', filename };
}

async function backingNode([layer, ...below]: readonly ImageLayer[]): Promise<object | null> {
  if (layer === undefined) return null;
  const node = { driver: layer.format, file: await fileNode(layer.file) };
  const mayHaveBacking = layer.format === 'qcow2' || below.length > 0;
  return mayHaveBacking ? { ...node, backing: await backingNode(below) } : node;
}

async function killHelperAndCleanUp(
  process: ProcessIdentity | null,
  runDirectory: string,
): Promise<void> {
  if (process !== null) await toPromise<void>((done) => kill(process, done));
  await removeRunDirectory(runDirectory);
}
