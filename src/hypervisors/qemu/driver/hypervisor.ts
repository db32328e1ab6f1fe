/** Implements the `Hypervisor` interface for QEMU, on a real or a simulated host. */

import type { Clock } from '../../../ports/clock.ts';
import type {
  Guest,
  GuestDescription,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { DestinationSlot, IncomingQemu, QemuLauncher } from '../../../ports/qemu/launch.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import type { DestinationImage, TargetImage } from '../../../ports/vmm/disk-images.ts';
import { canReceiveBeforeLaunch } from '../../../protocols/qemu/destination/data-path.ts';
import { isOrphan } from '../../../protocols/qemu/destination/orphans.ts';
import type { Completion } from '../../../util/errors.ts';
import { attempt, call, runSteps, type Steps } from '../../../util/steps.ts';
import { needsDestinationCheck } from '../../vmm/disk-parameters.ts';
import { prepareWithDisks } from '../../vmm/disks/prepare-incoming.ts';
import { withLocalImagePaths } from '../disks/placed-images.ts';
import { type IncomingDependencies, QemuIncoming } from '../incoming/incoming.ts';
import { startDestination } from '../incoming/start.ts';

/**
 * The turns of the event loop until an answer has left: the migration's actor and the link's each
 * take one, and the first timer may fire before either.
 */
const LOOP_TURNS_TO_SEND_REPLY = 3;

export interface QemuHypervisorDependencies {
  readonly launcher: QemuLauncher;
  readonly clock: Clock;
  readonly disks: DiskHost;
  /** The targets of all migrations that are writing disks on this host. */
  readonly reserved?: Set<TargetImage>;
  /**
   * Fails if a file that the VM only reads differs here, and completes with the description to use.
   * Absent if all hosts have the same files.
   */
  readonly compareReadOnlyFiles?: (
    vm: GuestDescription<QemuLaunch>,
    done: Completion<GuestDescription<QemuLaunch>>,
  ) => void;
  readonly checkIncoming: Hypervisor['checkIncoming'];
}

export class QemuHypervisor implements Hypervisor {
  readonly kind = 'qemu';
  readonly checkIncoming: Hypervisor['checkIncoming'];
  readonly #dependencies: QemuHypervisorDependencies;
  readonly #reservedTargets: Set<TargetImage>;

  constructor(dependencies: QemuHypervisorDependencies) {
    this.#dependencies = dependencies;
    this.#reservedTargets = dependencies.reserved ?? new Set();
    this.checkIncoming = dependencies.checkIncoming;
  }

  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    this.#dependencies.launcher.attach(reference, done);
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    this.#dependencies.launcher.kill(reference, done);
  }

  prepareIncoming(options: IncomingOptions<QemuLaunch>, done: Completion<IncomingGuest>): void {
    const { compareReadOnlyFiles } = this.#dependencies;
    if (compareReadOnlyFiles === undefined) return this.#prepare(options, done);
    compareReadOnlyFiles(options.description, (compared) =>
      compared.ok
        ? this.#prepare({ ...options, description: compared.value }, done)
        : done(compared),
    );
  }

  #prepare(options: IncomingOptions<QemuLaunch>, done: Completion<IncomingGuest>): void {
    const { clock, disks: host } = this.#dependencies;
    const { disks } = options.description.launch;
    if (!needsDestinationCheck(disks)) return this.#prepareIncomingMemory(false, options, done);
    const prepareMemory = (
      images: readonly DestinationImage[],
      ready: Completion<IncomingQemu>,
    ): void => {
      const launch = attempt(() => withLocalImagePaths(options.description.launch, images));
      if (!launch.ok) return ready(launch);
      const description = { ...options.description, launch: launch.value };
      this.#prepareIncomingMemory(images.length > 0, { ...options, description }, ready);
    };
    prepareWithDisks(
      {
        host,
        clock,
        parameters: disks,
        options,
        reservedTargets: this.#reservedTargets,
        prepareMemory,
      },
      done,
    );
  }

  #prepareIncomingMemory(
    hasDisks: boolean,
    options: IncomingOptions<QemuLaunch>,
    done: Completion<IncomingQemu>,
  ): void {
    // Reserve RAM before the QEMU of an earlier attempt is killed. The reservation takes over that
    // QEMU's RAM with the pages already received, which would otherwise be freed with the process.
    this.#dependencies.launcher.reserve(options, (slot) =>
      slot.ok ? this.#receiveInto(slot.value, hasDisks, options, done) : done(slot),
    );
  }

  #receiveInto(
    slot: DestinationSlot,
    hasDisks: boolean,
    options: IncomingOptions<QemuLaunch>,
    done: Completion<IncomingQemu>,
  ): void {
    const { launcher, clock } = this.#dependencies;
    const { former, mayPostcopy = false, onStarted } = options;
    const { isDirectOffered, mayFillRamBeforeLaunch } = slot;
    const dataPathOptions = { isDirectOffered, mayPostcopy };
    const dependencies = { clock, launcher, slot, dataPathOptions, options };
    const needsQemuAtOnce = former !== undefined || hasDisks || onStarted === undefined;
    if (
      canReceiveBeforeLaunch(dataPathOptions, {
        mayFillRamEarly: mayFillRamBeforeLaunch,
        needsQemuAtOnce,
      })
    ) {
      return receiveBeforeLaunch(dependencies, done);
    }
    startDestination({ slot, dataPathOptions, former }, (started) => {
      if (!started.ok) return slot.destroy(() => done(started));
      const qemu = started.value;
      const opened = attempt(() => new QemuIncoming({ ...dependencies, qemu }));
      if (opened.ok) return done(opened);
      qemu.guest.detach();
      slot.destroy(() => done(opened));
    });
  }

  markManaged(reference: GuestReference): void {
    this.#dependencies.launcher.protectFromOrphanKill(reference);
  }

  exitCauseOf(): 'unknown' {
    return 'unknown';
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    runSteps(this.#dependencies.clock, this.#removeOrphans(keep), done);
  }

  *#removeOrphans(keep: ReadonlySet<string>): Steps<readonly string[]> {
    const removed: string[] = [];
    for (const directory of this.#dependencies.launcher.runDirectories()) {
      if (!isOrphan(directory, keep)) continue;
      const killed = yield* call<string | null>((done) => directory.destroy(done));
      if (killed !== null) removed.push(killed);
    }
    return removed;
  }
}

/** Answers the source first, so that its pages travel while QEMU starts. */
function receiveBeforeLaunch(
  dependencies: Omit<IncomingDependencies, 'qemu'>,
  done: Completion<IncomingQemu>,
): void {
  const opened = attempt(() => new QemuIncoming({ ...dependencies, qemu: null }));
  if (!opened.ok) return dependencies.slot.destroy(() => done(opened));
  done(opened);
  // Starting a process blocks the agent for several milliseconds, so let the answer leave first.
  runAfterLoopTurns(dependencies.clock, LOOP_TURNS_TO_SEND_REPLY, () => opened.value.start());
}

function runAfterLoopTurns(clock: Clock, turns: number, run: () => void): void {
  if (turns === 0) run();
  else clock.setTimer(clock.nowUs(), () => runAfterLoopTurns(clock, turns - 1, run));
}
