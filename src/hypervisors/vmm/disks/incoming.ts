/**
 * The destination side of a migration with disks. It wraps the object that receives the VM's RAM,
 * and adds the disks by running the `IncomingDisks` state machine.
 */

import type { Clock, Timer } from '../../../ports/clock.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { Digests } from '../../../ports/memory.ts';
import type { Closable, DiskHost, DiskWriter } from '../../../ports/vmm/disk-host.ts';
import type { Target } from '../../../ports/vmm/disk-images.ts';
import type { DiskOffer } from '../../../ports/vmm/disk-terms.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { Remarks } from '../../../ports/warnings.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { type Stretch, stretchAt, stretchesOf } from '../../../protocols/migration/page-space.ts';
import {
  IncomingDisks,
  type IncomingEffect,
  type IncomingInput,
  type IncomingTask,
  type Takeover,
} from '../../../protocols/vmm/disks/incoming.ts';
import { watchTarget } from '../../../protocols/vmm/disks/intact.ts';
import {
  dropImage,
  keepForRetry,
  type MigrationName,
  settle,
} from '../../../protocols/vmm/disks/records.ts';
import {
  isCrowding,
  refuseStarving,
  type SpaceView,
  usedBytesOf,
} from '../../../protocols/vmm/disks/space.ts';
import { laneOf } from '../../../protocols/vmm/disks/terms.ts';
import { assert } from '../../../util/assert.ts';
import {
  type Completion,
  type DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import { MachineRunner } from '../machine-runner.ts';
import { runDialogue } from '../run-dialogue.ts';
import { forAll, forAllSettled } from './fan-out.ts';
import { addHomeBitmaps } from './home-bitmaps.ts';
import { applyChanges, writeRecords } from './image-changes.ts';

/**
 * An image on this host that receives one of the VM's disks. It is reserved for this migration and
 * open.
 */
export interface OpenTarget {
  readonly target: Target;
  readonly writer: DiskWriter;
  readonly offer: DiskOffer;
}

/** The part of a migration that receives the VM's RAM. */
export interface IncomingMemory extends IncomingGuest {
  /** Absent if QEMU takes no commands before it runs, as under libvirt. */
  readonly process?: Pick<QemuProcess, 'execute'>;
}

export interface IncomingWithDisksParts {
  readonly memory: IncomingMemory;
  readonly disks: readonly OpenTarget[];
  readonly migration: MigrationName;
  readonly options: IncomingOptions;
  readonly host: DiskHost;
  readonly clock: Clock;
  /** The targets on this host that have space reserved. These disks leave it when they are closed. */
  readonly reserved: Set<Target>;
}

export class IncomingWithDisks implements IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  readonly keepsPages: boolean;
  readonly hashReceived?: NonNullable<IncomingGuest['hashReceived']>;
  readonly suspend?: NonNullable<IncomingGuest['suspend']>;
  readonly #parts: IncomingWithDisksParts;
  readonly #stretches: readonly Stretch[];
  readonly #runner: MachineRunner<never, IncomingInput, IncomingEffect>;
  readonly #waiting = { loaded: [] as Completion<void>[], discarded: [] as Completion<void>[] };
  readonly #cue: Closable | null = null;
  readonly #space: SpaceView;
  /** The space that each image took when it was opened. */
  readonly #usedBytes: readonly number[];
  readonly #targetChecks: readonly (() => void)[];
  /** The source has sent everything, so the images could become the only current ones. */
  #mayBeWhole = false;
  #arrived: Completion<Guest> = () => {};
  #suspended: Completion<Guest> = () => {};
  #suspendedGuest: Guest | null = null;
  #settling: Closable | null = null;
  #flushTimer: Timer | null = null;

  /** Starts receiving the blocks of all disks. Throws if the link to the source is closed. */
  constructor(parts: IncomingWithDisksParts) {
    const { memory, disks, options, host, clock } = parts;
    const offers = disks.map(({ offer }) => offer);
    this.#parts = parts;
    this.endpoint = { ...memory.endpoint, disks: offers };
    this.keepsPages = memory.keepsPages ?? false;
    if (memory.hashReceived) this.hashReceived = memory.hashReceived.bind(memory);
    if (memory.suspend) this.suspend = (done) => this.#suspend(done);
    this.#space = { files: host.files, records: host.records, vm: parts.migration.vm };
    this.#usedBytes = disks.map(({ target }) => usedBytesOf([target], host.files));
    this.#targetChecks = disks.map(({ target }) => watchTarget(target, host.files));
    this.#stretches = stretchesOf(options.description);
    const perform = (effect: IncomingEffect): void => this.#perform(effect);
    const machine = new IncomingDisks();
    this.#runner = new MachineRunner({ machine, process: null, clock, perform });
    const onFailure = (error: DwcpError): void =>
      this.#runner.send({ type: 'transferFailed', error });
    for (const [index, { writer }] of disks.entries())
      writer.receive(laneOf(options, index), onFailure);
    if (offers.some(({ isSurveyed }) => isSurveyed)) {
      this.#cue = host.awaitCue(laneOf(options, disks.length), (cue) => {
        return cue.ok ? this.#runner.send({ type: 'cue' }) : onFailure(cue.error);
      });
    }
    this.#runner.send({ type: 'start' });
  }

  get remarks(): Remarks | null {
    return this.#parts.memory.remarks ?? null;
  }

  get reference(): GuestReference {
    return this.#parts.memory.reference;
  }

  recheck(done: Completion<void>): void {
    const { memory, clock } = this.#parts;
    const intact = this.#checkTargets();
    if (intact.ok && memory.recheck) memory.recheck(done);
    else clock.setTimer(clock.nowUs(), () => done(intact));
  }

  #checkTargets(): Outcome<void> {
    return attempt(() => {
      for (const check of this.#targetChecks) check();
    });
  }

  loaded(done: Completion<void>): void {
    this.#mayBeWhole = true;
    this.#waiting.loaded.push(done);
    this.#runner.send({ type: 'load' });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void {
    const { disks, memory, clock } = this.#parts;
    const index = stretchAt(this.#stretches, firstPage);
    const [disk, stretch] = [disks[index - 1], this.#stretches[index]];
    if (disk === undefined || stretch === undefined)
      return memory.digests(firstPage, pageCount, done);
    if (firstPage + pageCount <= stretch.endPage) {
      return disk.writer.digests(firstPage - stretch.firstPage, pageCount, done);
    }
    const error = protocolViolation(
      'the source sent an invalid message: a list of checksums that spans more than one disk',
    );
    clock.setTimer(clock.nowUs(), () => done(failed(error)));
  }

  #suspend(done: Completion<Guest>): void {
    this.#suspended = done;
    this.#runner.send({ type: 'suspend' });
  }

  resume(done: Completion<Guest>): void {
    this.#arrive('resume', done);
  }

  arrivePaused(done: Completion<Guest>): void {
    this.#arrive('arrivePaused', done);
  }

  detach(): void {
    this.#settling?.close();
    this.#runner.send({ type: 'detach' });
    this.#parts.memory.detach?.();
  }

  discard(done: Completion<void>): void {
    this.#waiting.discarded.push(done);
    this.#runner.send({ type: 'discard' });
  }

  #arrive(takeover: Takeover, done: Completion<Guest>): void {
    this.#arrived = done;
    this.#runner.send({ type: 'arrive', takeover });
  }

  #perform(effect: IncomingEffect): void {
    const { memory, disks, options, clock } = this.#parts;
    switch (effect.type) {
      case 'run':
        return this.#run(effect.task, (outcome) => {
          this.#runner.send({ type: 'done', task: effect.task, outcome });
        });
      case 'scheduleFlush':
        this.#flushTimer = clock.setTimer(clock.nowUs() + effect.afterMs * 1000, () => {
          this.#runner.send({ type: 'flushDue' });
        });
        return;
      case 'keepForRetry':
        // Errors, such as a full disk, are ignored: the record written when the image was reserved
        // already marks it as incomplete.
        for (const { target } of disks) attempt(() => this.#leave(target));
        return;
      case 'takeOver':
        assert(memory[effect.takeover] !== undefined, 'a VM with disks can be paused');
        return memory[effect.takeover]?.(this.#arrived);
      case 'notArrived':
        return this.#arrived(effect.outcome);
      case 'suspended':
        return this.#suspended(
          effect.outcome.ok ? succeeded(this.#suspendedGuest as Guest) : effect.outcome,
        );
      case 'failure':
        return options.onFailure(effect.error);
      case 'loaded':
      case 'discarded':
        for (const done of this.#waiting[effect.type].splice(0)) done(effect.outcome);
    }
  }

  /** Keeps the image of a failed migration for a retry, unless it fills its file system. */
  #leave(target: Target): void {
    const { host, migration } = this.#parts;
    const isPartial = !this.#mayBeWhole;
    if (isPartial && isCrowding(target, this.#space)) applyChanges(host, dropImage(target.file));
    else applyChanges(host, keepForRetry(target, migration, host.files, isPartial));
  }

  #flush(done: Completion<void>): void {
    const { disks, clock } = this.#parts;
    const roomy = attempt(() => {
      for (const [at, { target }] of disks.entries())
        refuseStarving(target, this.#usedBytes[at] ?? 0, this.#space);
    });
    if (roomy.ok) forAll(disks, ({ writer }, flushed) => writer.flush(flushed), done);
    else clock.setTimer(clock.nowUs(), () => done(roomy));
  }

  #run(task: IncomingTask, done: Completion<void>): void {
    const { memory, disks, migration, host, reserved } = this.#parts;
    const targets = disks.map(({ target }) => target);
    switch (task) {
      case 'survey':
        return forAll(disks, survey, done);
      case 'flush':
        return this.#flush(done);
      case 'closeImages':
        this.#flushTimer?.cancel();
        this.#cue?.close();
        this.#settling?.close();
        for (const target of targets) reserved.delete(target);
        return forAllSettled(disks, ({ writer }, closed) => writer.close(closed), done);
      case 'loadMemory':
        return memory.loaded((loaded) => done(loaded.ok ? this.#checkTargets() : loaded));
      case 'addHomeBitmaps':
        if (memory.process === undefined) return done(succeeded(undefined));
        return runDialogue(memory.process, addHomeBitmaps(targets, migration.epoch), done);
      case 'settleRecords': {
        const files = targets.map(({ file }) => file);
        this.#settling = writeRecords(host, () => settle(migration.vm, files, host), done);
        return;
      }
      case 'suspendMemory':
        return memory.suspend?.((guest) => {
          if (guest.ok) this.#suspendedGuest = guest.value;
          done(guest.ok ? succeeded(undefined) : guest);
        });
      case 'discardMemory':
        return memory.discard(done);
    }
  }
}

/**
 * Reads an existing destination image and sends its block hashes, so that the source can skip equal
 * blocks. No hashes are sent for the unchanged image that the VM left here earlier, because the
 * source has a dirty bitmap of all writes since then.
 */
function survey({ writer, offer }: OpenTarget, done: Completion<void>): void {
  if (offer.isSurveyed) writer.survey(offer.holds !== 'departure', done);
  else done(succeeded(undefined));
}
