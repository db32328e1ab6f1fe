/**
 * Copies one disk of a running QEMU. Dirty bitmaps list the changed blocks, which are read from a
 * read-only NBD export without blocking the guest. A write during a pass goes into the next pass's
 * bitmap, so only the pass after the VM is paused is exact.
 */
import type { BlockSelection } from '../../../ports/vmm/disk-host.ts';
import type { OutgoingDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { QmpArguments } from '../../../ports/vmm/process.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type Machine, type ProcessInput, type QemuProcessEffect } from '../machine.ts';
import { addBitmapArguments, exportName, homeBitmapName, passBitmapName } from './bitmaps.ts';
import { type BlockNode, findBlockNode, nodeRemovedError, parseExportIds } from './block-nodes.ts';
import { cannotCopyError, whyCopyWouldBeLossy } from './selection.ts';

export type CopyTask =
  /** Sends every block that the destination's image lacks, and waits for the acknowledgement. */
  | 'firstPass'
  /** Sends the blocks dirtied since the previous pass began, and waits for the acknowledgement. */
  | 'pass'
  /** Reads the last dirty blocks of a paused VM, and checks that the disk can still be copied. */
  | 'lastPass'
  | 'awaitWritten'
  /** Brings `estimatedPassBytes` up to date. */
  | 'measure'
  /** Fails if the disk was written after the last pass, because the migration would lose that write. */
  | 'checkAllSent';

type Phase =
  | 'idle'
  | 'addingBitmap'
  | 'mergingHomeBitmap'
  | 'measuring'
  | 'rotatingBitmaps'
  | 'exporting'
  | 'reading'
  | 'deletingExport'
  | 'awaitingDeletion'
  | 'removingBitmap'
  | 'checking'
  | 'awaitingWritten'
  | 'ended';

const TRANSITIONS: Transitions<Phase> = {
  idle: ['exporting', 'addingBitmap', 'measuring', 'awaitingWritten', 'ended'],
  addingBitmap: ['mergingHomeBitmap', 'exporting', 'ended'],
  mergingHomeBitmap: ['measuring', 'ended'],
  measuring: ['rotatingBitmaps', 'checking', 'awaitingWritten', 'idle', 'ended'],
  rotatingBitmaps: ['exporting', 'ended'],
  exporting: ['reading', 'ended'],
  reading: ['deletingExport', 'ended'],
  deletingExport: ['awaitingDeletion', 'ended'],
  awaitingDeletion: [
    'awaitingDeletion',
    'addingBitmap',
    'removingBitmap',
    'awaitingWritten',
    'ended',
  ],
  removingBitmap: ['checking', 'awaitingWritten', 'ended'],
  checking: ['idle', 'ended'],
  awaitingWritten: ['idle', 'ended'],
  ended: [],
};

/**
 * The tag that matches an answer to its request. One is enough, because a disk copy has at most one
 * request pending.
 */
export type CopyTag = 'copy';
export type CopyInput =
  | { readonly type: 'begin'; readonly task: CopyTask }
  | { readonly type: 'close' };
/**
 * The actions that a disk copy requests. The result of each, except `finish`, comes back as an
 * input with the tag `copy`.
 */
export type CopyEffect =
  | { readonly type: 'awaitWritten' }
  | { readonly type: 'read'; readonly exportName: string; readonly wanted: BlockSelection }
  | { readonly type: 'finish'; readonly outcome: Outcome<void> };

type Effects = readonly (CopyEffect | QemuProcessEffect<CopyTag>)[];

export interface CopyOptions extends OutgoingDisk {
  /** The epoch under which the VM will run at the destination. */
  readonly epoch: number;
}

/**
 * How often to ask QEMU whether an NBD export has been removed before giving up. There is no delay
 * between polls, because QEMU's main loop makes progress during each query.
 */
const EXPORT_DELETION_POLLS_MAX = 1_000;
const RETRY_HINT = { hint: 'Migrate the VM again.' };

export class DiskCopy implements Machine<CopyInput | ProcessInput<CopyTag>, Effects[number]> {
  /** An estimate of the bytes that the current or next pass reads. */
  estimatedPassBytes: number;
  readonly #options: CopyOptions;
  readonly #phases = new PhaseMachine<Phase>('the copy of a disk', TRANSITIONS, 'idle');
  #task: CopyTask | null = null;
  /**
   * The number of the dirty bitmap that is recording writes now. Each copy pass starts a new one.
   */
  #passNumber = 0;
  #wantedBlocks: BlockSelection = { kind: 'different' };
  #exportDeletionPolls = 0;

  constructor(options: CopyOptions) {
    this.#options = options;
    this.estimatedPassBytes = options.disk.usedBytes;
  }

  step(input: CopyInput | ProcessInput<CopyTag>): Effects {
    if (input.type === 'begin') return this.#begin(input.task);
    if (this.#phases.is('ended')) return [];
    if (input.type === 'close') return this.#fail(migrationEndedError());
    if (input.type !== 'answer') return [];
    return input.outcome.ok ? this.#advance(input.outcome.value) : this.#fail(input.outcome.error);
  }

  #begin(task: CopyTask): Effects {
    if (this.#phases.is('ended'))
      return [{ type: 'finish', outcome: failed(migrationEndedError()) }];
    assert(this.#phases.is('idle'), 'a disk has one task at a time');
    this.#task = task;
    if (task === 'awaitWritten') return this.#awaitDestinationWrites();
    if (task !== 'firstPass') return this.#queryDirtyBytes();
    const { isSurveyed, holds } = this.#options.offer;
    // On the way back only dirty blocks are read, which would not wait for the survey.
    if (isSurveyed && holds === 'departure') return this.#addNbdExport({ kind: 'none' });
    return this.#addBitmap();
  }

  /** Continues after the request of the current phase has succeeded. */
  #advance(answer: unknown): Effects {
    const { disk, offer } = this.#options;
    const id = exportName(disk.name);
    switch (this.#phases.current) {
      case 'addingBitmap':
        return offer.holds === 'departure'
          ? this.#markWritesSinceArrival()
          : this.#addNbdExport({ kind: 'different' });
      case 'mergingHomeBitmap':
        return this.#queryDirtyBytes();
      case 'measuring':
        return this.#withNode(answer, (node) => this.#onDirtyBytesReply(node));
      case 'rotatingBitmaps':
        return this.#addNbdExport({ kind: 'dirty', bitmap: passBitmapName(this.#passNumber - 1) });
      case 'exporting':
        this.#phases.enter('reading');
        return [{ type: 'read', exportName: id, wanted: this.#wantedBlocks }];
      case 'reading':
        this.estimatedPassBytes = 0;
        this.#exportDeletionPolls = 0;
        return this.#sendCommand('deletingExport', 'block-export-del', { id, mode: 'hard' });
      case 'deletingExport':
        return this.#pollExportDeletion();
      case 'awaitingDeletion':
        return parseExportIds(answer).includes(id)
          ? this.#pollExportDeletion()
          : this.#onExportEnded();
      case 'removingBitmap':
        return this.#endPass();
      case 'checking':
        return this.#withNode(answer, (node) => this.#checkNodeCopyable(node));
      default:
        return this.#succeed();
    }
  }

  /**
   * Adds the dirty bitmap for the first pass. It must record before any block is read, or a write
   * during the pass could be missed.
   */
  #addBitmap(): Effects {
    const bitmap = addBitmapArguments(this.#options.disk, passBitmapName(this.#passNumber));
    return this.#sendCommand('addingBitmap', 'block-dirty-bitmap-add', bitmap);
  }

  /**
   * For a migration back to the VM's previous host: marks as dirty every block written since the VM
   * arrived here, as recorded in the home bitmap. The image left on that host lacks exactly those
   * writes.
   */
  #markWritesSinceArrival(): Effects {
    const { disk, epoch } = this.#options;
    return this.#sendCommand('mergingHomeBitmap', 'block-dirty-bitmap-merge', {
      node: disk.nodeName,
      target: passBitmapName(this.#passNumber),
      bitmaps: [homeBitmapName(disk.name, epoch - 1)],
    });
  }

  #queryDirtyBytes(): Effects {
    return this.#sendCommand('measuring', 'query-named-block-nodes');
  }

  #onDirtyBytesReply({ bitmaps }: BlockNode): Effects {
    const { name } = this.#options.disk;
    const bitmap = bitmaps.find((each) => each.name === passBitmapName(this.#passNumber));
    if (bitmap?.isRecording !== true) {
      const what = `another program disabled or removed the dirty bitmap of disk "${name}", which the migration needs to find the changed blocks`;
      return this.#fail(new DwcpError('ERR_DWCP_GUEST_STATE', what, RETRY_HINT));
    }
    this.estimatedPassBytes = bitmap.dirtyBytes;
    const isClean = bitmap.dirtyBytes === 0;
    if (this.#task === 'checkAllSent' && !isClean) {
      const what = `disk "${name}" was written to after the VM was paused for switchover, so its copy at the destination is out of date`;
      return this.#fail(new DwcpError('ERR_DWCP_GUEST_STATE', what, RETRY_HINT));
    }
    if (this.#task === 'checkAllSent' || this.#task === 'measure') return this.#succeed();
    return isClean ? this.#endPass() : this.#rotateBitmaps();
  }

  /**
   * Starts a new dirty bitmap and stops the current one, whose blocks are copied next. Both happen
   * in one transaction, so that no write falls between the two bitmaps.
   */
  #rotateBitmaps(): Effects {
    const { disk } = this.#options;
    const finishedBitmap = { node: disk.nodeName, name: passBitmapName(this.#passNumber) };
    this.#passNumber += 1;
    const actions = [
      {
        type: 'block-dirty-bitmap-add',
        data: addBitmapArguments(disk, passBitmapName(this.#passNumber)),
      },
      { type: 'block-dirty-bitmap-disable', data: finishedBitmap },
    ];
    return this.#sendCommand('rotatingBitmaps', 'transaction', { actions });
  }

  /** Exports the disk over NBD. After a failure, stopping the server removes the export. */
  #addNbdExport(wantedBlocks: BlockSelection): Effects {
    const { name, nodeName } = this.#options.disk;
    const id = exportName(name);
    const bitmaps = wantedBlocks.kind === 'dirty' ? [wantedBlocks.bitmap] : [];
    this.#wantedBlocks = wantedBlocks;
    const args = { type: 'nbd', id, 'node-name': nodeName, name: id, bitmaps };
    return this.#sendCommand('exporting', 'block-export-add', args);
  }

  /**
   * Polls until QEMU has removed the NBD export, because the dirty bitmap that it uses cannot be
   * removed before that.
   */
  #pollExportDeletion(): Effects {
    this.#exportDeletionPolls += 1;
    if (this.#exportDeletionPolls <= EXPORT_DELETION_POLLS_MAX) {
      return this.#sendCommand('awaitingDeletion', 'query-block-exports');
    }
    const what = `timed out waiting for QEMU to remove the temporary NBD export through which the migration reads disk "${this.#options.disk.name}"`;
    return this.#fail(new DwcpError('ERR_DWCP_TIMEOUT', what, RETRY_HINT));
  }

  #onExportEnded(): Effects {
    const wantedBlocks = this.#wantedBlocks;
    if (wantedBlocks.kind === 'none') return this.#addBitmap();
    if (wantedBlocks.kind === 'different') return this.#endPass();
    const bitmap = { node: this.#options.disk.nodeName, name: wantedBlocks.bitmap };
    return this.#sendCommand('removingBitmap', 'block-dirty-bitmap-remove', bitmap);
  }

  /**
   * Ends a pass over the disk by waiting for the destination's acknowledgement. The last pass skips
   * that wait, so that its blocks travel while QEMU writes the device state.
   */
  #endPass(): Effects {
    return this.#task === 'lastPass'
      ? this.#sendCommand('checking', 'query-named-block-nodes')
      : this.#awaitDestinationWrites();
  }

  #checkNodeCopyable(node: BlockNode): Effects {
    const loss = whyCopyWouldBeLossy(node);
    return loss === null
      ? this.#succeed()
      : this.#fail(cannotCopyError(this.#options.disk.name, loss));
  }

  #awaitDestinationWrites(): Effects {
    this.#phases.enter('awaitingWritten');
    return [{ type: 'awaitWritten' }];
  }

  #withNode(answer: unknown, use: (node: BlockNode) => Effects): Effects {
    const { nodeName } = this.#options.disk;
    const node = findBlockNode(answer, nodeName);
    return node === null ? this.#fail(nodeRemovedError(nodeName)) : use(node);
  }

  #sendCommand(phase: Phase, command: string, args: QmpArguments = {}): Effects {
    this.#phases.enter(phase);
    return [execute<CopyTag>('copy', command, args)];
  }

  #succeed(): Effects {
    this.#phases.enter('idle');
    this.#task = null;
    return [{ type: 'finish', outcome: succeeded(undefined) }];
  }

  /** Ends the copy. It sends no more commands, so a later clean-up cannot race with it. */
  #fail(error: DwcpError): Effects {
    this.#phases.enter('ended');
    return this.#task === null ? [] : [{ type: 'finish', outcome: failed(error) }];
  }
}

export function migrationEndedError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CANCELLED',
    'copying the disks of the VM was cancelled: the migration has ended, so the copy is no longer needed',
    { hint: 'See why the migration ended with: dwcp migrations' },
  );
}
