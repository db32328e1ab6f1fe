/**
 * Prepares the images that receive a VM's migrated disks, and starts the destination QEMU with
 * them.
 */

import type { Clock } from '../../../ports/clock.ts';
import type { IncomingGuest, IncomingOptions } from '../../../ports/hypervisor.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import type { ImageView, PlacedImage, Target } from '../../../ports/vmm/disk-images.ts';
import type { DiskTerms } from '../../../ports/vmm/disk-terms.ts';
import {
  DiskPreparation,
  type PreparationEffect,
} from '../../../protocols/vmm/disks/preparation.ts';
import {
  claim,
  dropImage,
  type MigrationName,
  unclaim,
} from '../../../protocols/vmm/disks/records.ts';
import { makeRoom } from '../../../protocols/vmm/disks/space.ts';
import {
  type Arrival,
  chooseTargets,
  lookFor,
  offerOf,
  proveShared,
} from '../../../protocols/vmm/disks/targets.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../util/errors.ts';

import { attempt, contain, runSteps } from '../../../util/steps.ts';
import { forAllSettled } from './fan-out.ts';
import { applyChanges } from './image-changes.ts';
import { type IncomingMemory, IncomingWithDisks, type OpenTarget } from './incoming.ts';
import { type Examined, examineTargets } from './target-evidence.ts';

export interface PreparationParts {
  readonly host: DiskHost;
  readonly clock: Clock;
  readonly terms: DiskTerms;
  readonly options: IncomingOptions;
  /** The targets of all migrations that are writing disks on this host. */
  readonly reserved: Set<Target>;
  /** Whether a disk keeps its path by default, instead of going to the data directory. */
  readonly keepsPaths?: boolean;
  /** Starts the destination QEMU on this host's images. */
  readonly prepareMemory: (
    images: readonly PlacedImage[],
    done: Completion<IncomingMemory>,
  ) => void;
}

export function prepareWithDisks(parts: PreparationParts, done: Completion<IncomingGuest>): void {
  new Preparation(parts, done).step(succeeded(undefined));
}

/**
 * Chooses the image on this host that will receive each copied disk, or throws the reason why a
 * disk cannot migrate. Changes nothing.
 */
export function findTargets(
  { copied, shared }: DiskTerms,
  { likenesses, evidence }: Examined,
  { files, records }: ImageView,
  migration: Omit<Arrival, keyof ImageView | 'evidence'>,
): readonly Target[] {
  for (const disk of shared) proveShared(disk, files);
  const incoming = copied.map((disk) => lookFor(disk, likenesses, records));
  return chooseTargets(incoming, { ...migration, files, records, evidence });
}

/**
 * Converts a system call error on a destination image into `ERR_DWCP_STORAGE` with a hint. Other
 * errors are returned unchanged.
 */
export function targetError(error: DwcpError): DwcpError {
  const { cause } = error;
  const isUncoded = error.code === 'ERR_DWCP_GUEST_FAILED';
  if (!isUncoded || !(cause instanceof Error) || !('syscall' in cause)) return error;
  return new DwcpError(
    'ERR_DWCP_STORAGE',
    `cannot prepare the target image of a disk: ${cause.message}`,
    {
      cause,
      hint: "The destination's agent must be able to write there; --disk NAME=PATH selects another path.",
    },
  );
}

class Preparation {
  readonly #parts: PreparationParts;
  readonly #done: Completion<IncomingGuest>;
  readonly #machine: DiskPreparation;
  readonly #migration: MigrationName;
  readonly #claimed: Target[] = [];
  readonly #opened: OpenTarget[] = [];
  #examined: Examined = { likenesses: new Map(), evidence: new Map() };
  #memory: IncomingMemory | null = null;
  #incoming: IncomingGuest | null = null;

  constructor(parts: PreparationParts, done: Completion<IncomingGuest>) {
    const { description, migrationId, epoch } = parts.options;
    this.#parts = parts;
    this.#done = done;
    this.#machine = new DiskPreparation(parts.terms.copied.length);
    this.#migration = { vm: description.name, migrationId, epoch };
  }

  step(outcome: Outcome<unknown>): void {
    for (const effect of this.#machine.step(outcome)) this.#perform(effect);
  }

  #perform(effect: PreparationEffect): void {
    const { host, reserved } = this.#parts;
    const next = (outcome: Outcome<unknown>): void => this.step(outcome);
    switch (effect.type) {
      case 'sample':
        return this.#examine();
      case 'claim':
        return next(attempt(() => this.#claim()));
      case 'open':
        return this.#open(this.#claimed[effect.disk] as Target);
      case 'launch':
        return this.#launch();
      case 'connect':
        return next(attempt(() => this.#connect(this.#memory as IncomingMemory)));
      case 'close':
        return forAllSettled(this.#opened, ({ writer }, closed) => writer.close(closed), next);
      case 'discard':
        return this.#memory === null ? next(succeeded(undefined)) : this.#memory.discard(next);
      case 'unclaim':
        for (const target of this.#claimed) {
          reserved.delete(target);
          attempt(() => applyChanges(host, unclaim(target, host.files)));
        }
        return next(succeeded(undefined));
      case 'finish':
        if (!effect.outcome.ok) return this.#done(failed(targetError(effect.outcome.error)));
        return this.#done(succeeded(this.#incoming as IncomingGuest));
    }
  }

  #examine(): void {
    const { host, clock, terms, options, keepsPaths = false } = this.#parts;
    const examining = examineTargets(host, terms.copied, options.description, keepsPaths);
    runSteps(clock, examining, (examined) => {
      if (examined.ok) this.#examined = examined.value;
      this.step(examined);
    });
  }

  #claim(): void {
    const { host, terms, options, reserved, keepsPaths = false } = this.#parts;
    const resumes = options.former === undefined ? null : options.migrationId;
    const arrival = { ...this.#migration, resumes, keepsPaths, reserved: [...reserved] };
    const targets = findTargets(terms, this.#examined, host, arrival);
    const { files, records } = host;
    for (const { file } of makeRoom(targets, { ...arrival, files, records }))
      applyChanges(host, dropImage(file));
    for (const target of targets) {
      this.#claimed.push(target);
      reserved.add(target);
      applyChanges(host, claim(target, this.#migration, host.files));
    }
  }

  #open(target: Target): void {
    const { host, options } = this.#parts;
    host.openWriter(target, options.digestKey, (opened) => {
      if (opened.ok) {
        const writer = opened.value;
        this.#opened.push({
          target,
          writer,
          offer: offerOf(target, writer, options.verify !== 'off'),
        });
      }
      this.step(opened);
    });
  }

  #launch(): void {
    const launch = (done: Completion<IncomingMemory>): void =>
      this.#parts.prepareMemory(
        this.#opened.map((opened) => this.#placed(opened)),
        done,
      );
    contain(launch, (memory) => {
      if (memory.ok) this.#memory = memory.value;
      this.step(memory);
    });
  }

  #connect(memory: IncomingMemory): void {
    const disks = this.#opened;
    // Even when no disk is copied, reply with an empty `disks` list. It tells the source that this
    // host has verified the shared disks, which an older release would not do.
    this.#incoming =
      disks.length === 0
        ? Object.assign(memory, { endpoint: { ...memory.endpoint, disks: [] } })
        : new IncomingWithDisks({ ...this.#parts, memory, disks, migration: this.#migration });
  }

  #placed({ target: { disk, file, isOversized }, writer }: OpenTarget): PlacedImage {
    return {
      sourceFile: disk.file,
      file,
      format: disk.format,
      isDevice: this.#parts.host.files.isDevice(file),
      limitBytes: isOversized ? disk.sizeBytes : null,
      backingFiles: writer.backingFiles,
    };
  }
}
