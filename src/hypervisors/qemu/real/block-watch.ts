/**
 * Watches a VM's drives without stalling it. For `query-block`, QEMU's main loop examines every
 * image, and so waits for the storage of a disc that the guest never reads. `query-blockstats`
 * touches no storage, and shows whether the former answer still holds.
 */
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { fieldsOf, listOf } from '../../../protocols/vmm/answers.ts';
import { toPromise } from '../../../util/promised.ts';

/** After these, a node's name may belong to another image. */
const NODE_RELEASING_EVENT_PATTERN = /JOB|^DEVICE_(?:DELETED|TRAY_MOVED)$/;

export class BlockDeviceWatch {
  readonly #process: Pick<QemuProcess, 'execute'>;
  readonly #requireStorageAnswers: () => Promise<void>;
  #eventCount = 0;
  #known: { readonly version: string; readonly blocks: unknown } | null = null;

  constructor(
    process: Pick<QemuProcess, 'execute' | 'onEvent'>,
    requireStorageAnswers: () => Promise<void>,
  ) {
    this.#process = process;
    this.#requireStorageAnswers = requireStorageAnswers;
    process.onEvent(({ name }) => {
      if (NODE_RELEASING_EVENT_PATTERN.test(name)) this.#eventCount += 1;
    });
  }

  /** QEMU's answer to `query-block`, whose sizes may be old. Rejects if it has changed and storage hangs. */
  async read(): Promise<unknown> {
    const drives = listOf(await this.#ask('query-blockstats'));
    const version = JSON.stringify([this.#eventCount, drives.map(outlineOfDrive)]);
    if (this.#known?.version === version) return this.#known.blocks;
    await this.#requireStorageAnswers();
    const blocks = await this.#ask('query-block');
    this.#known = { version, blocks };
    return blocks;
  }

  #ask(command: string): Promise<unknown> {
    return toPromise((done) => this.#process.execute(command, {}, done));
  }
}

/** A node that is reopened for writing keeps its name, so a drive's first write is a change too. */
function outlineOfDrive(drive: unknown): unknown {
  const { device, qdev, stats } = fieldsOf(drive);
  return [device, qdev, fieldsOf(stats)['wr_operations'] !== 0, nodeNamesFrom(drive)];
}

/** A snapshot, a mirror and a new medium each put another node into this tree. */
function nodeNamesFrom(node: unknown): unknown {
  if (node === undefined) return null;
  const { 'node-name': name, parent, backing } = fieldsOf(node);
  return [name, nodeNamesFrom(parent), nodeNamesFrom(backing)];
}
