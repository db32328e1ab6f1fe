/**
 * Runs the state machine of an outgoing QEMU migration, whether dwcp copies the RAM itself or QEMU
 * streams it, and passes the results to the callers' callbacks.
 */

import type { Clock } from '../../../ports/clock.ts';
import type { GuestDescription, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { GuestFiles, QemuInspector, SourceMemory } from '../../../ports/qemu/guest.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { SourceDisks } from '../../../ports/vmm/source-disks.ts';
import { lateFileError } from '../../../protocols/vmm/disks/late-snapshots.ts';
import type { Machine, ProcessInput, QemuProcessEffect } from '../../../protocols/vmm/machine.ts';
import type { Request, SourceEffect } from '../../../protocols/vmm/source/requests.ts';
import { type Completion, failed } from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';
import { StateMachineRunner } from '../../vmm/machine-runner.ts';
import { PendingRequests } from '../../vmm/pending-requests.ts';

/** The information about a VM, and the operations on it, that an outgoing migration needs. */
export interface SourceVm {
  readonly process: QemuProcess;
  readonly clock: Clock;
  readonly description: GuestDescription;
  readonly files: GuestFiles;
  readonly inspector: QemuInspector;
  readonly memory: SourceMemory;
  readonly disks: SourceDisks;
  /** Thaws QEMU, ends its migration, and resumes a VM that the migration paused. */
  readonly reclaim: (done: Completion<void>) => void;
  readonly kill: (done: Completion<void>) => void;
}

export interface SourceDependencies {
  readonly vm: SourceVm;
  readonly options: OutgoingOptions<QemuLaunch>;
  readonly socketPath: string;
  readonly isPausedByOperator: boolean;
  /** The VM runs, and QEMU will not begin the switchover until somebody pauses it. */
  readonly waitsForPause: boolean;
  readonly hasDisks: boolean;
  /**
   * Stops deduplication against disks, which sends a memory page as the hash of an equal disk
   * block. Called before the VM pauses, because a hash that the destination cannot resolve would
   * add a round trip to the downtime. Idempotent.
   */
  readonly stopDeduplication: () => void;
}

type CommonInput = { readonly type: 'close' } | { readonly type: 'freezeForSwitchover' };

const COMMON_EFFECTS: ReadonlySet<string> = new Set<SourceEffect<never>['type']>([
  ...(['done', 'fail', 'recordPauseCause', 'checkUnchanged'] as const),
]);

export class SourceRunner<Tag, Input, Effect extends { readonly type: string }> {
  readonly #dependencies: SourceDependencies;
  readonly #runner: StateMachineRunner<Tag, Input | CommonInput, Effect | SourceEffect<Tag>>;
  readonly #pendingRequests = new PendingRequests();
  /**
   * The files that QEMU had open at the start or at any check of the VM. The last check alone can miss
   * an image, because QEMU reopens its images during the switchover.
   */
  readonly #knownFiles: Set<string>;
  #isClosed = false;

  constructor(
    dependencies: SourceDependencies,
    machine: Machine<
      Input | CommonInput | ProcessInput<Tag>,
      Effect | SourceEffect<Tag> | QemuProcessEffect<Tag>
    >,
    performDataPathEffect: (effect: Effect) => void,
  ) {
    const { process, clock } = dependencies.vm;
    const perform = (effect: Effect | SourceEffect<Tag>): void =>
      isCommonEffect<Tag>(effect) ? this.#perform(effect) : performDataPathEffect(effect);
    this.#dependencies = dependencies;
    this.#knownFiles = new Set(dependencies.vm.inspector.openFiles());
    this.#runner = new StateMachineRunner({ machine, process, clock, perform });
    this.#runner.listen();
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  send(input: Input): void {
    this.#runner.send(input);
  }

  /**
   * Passes a request to the state machine, and calls `done` with its result. Only one request of
   * each type may be pending.
   */
  request<T>(input: (Input | CommonInput) & { readonly type: Request }, done: Completion<T>): void {
    this.#pendingRequests.add(input.type, done);
    if (this.#isClosed) this.#cancelPending();
    else this.#runner.send(input);
  }

  /** Freezes QEMU, and fails if it has opened a file since the last check of the VM. */
  freezeForSwitchover(done: Completion<void>): void {
    const { inspector, description } = this.#dependencies.vm;
    this.request<void>({ type: 'freezeForSwitchover' }, (outcome) => {
      if (!outcome.ok) return done(outcome);
      const error = lateFileError(description.name, this.#knownFiles, inspector.openFiles());
      done(error === null ? outcome : failed(error));
    });
  }

  /** Returns a callback that passes an effect's outcome back to the state machine under `tag`. */
  answer(tag: Tag): Completion<unknown> {
    return (outcome) => this.#runner.send({ type: 'answer', tag, outcome });
  }

  /**
   * Stops the state machine: pending requests fail as cancelled, and QEMU gets no further command.
   */
  close(): void {
    this.#isClosed = true;
    this.#runner.send({ type: 'close' });
    this.#runner.stopListeningToQemu();
    this.#dependencies.stopDeduplication();
    this.#cancelPending();
  }

  #cancelPending(): void {
    const { memory, description } = this.#dependencies.vm;
    this.#pendingRequests.cancel(description.name, memory.host);
  }

  #perform(effect: SourceEffect<Tag>): void {
    const { vm, options } = this.#dependencies;
    switch (effect.type) {
      case 'done':
        return this.#pendingRequests.take(effect.request)?.(effect.outcome);
      case 'fail':
        return options.onFailure(effect.error);
      case 'recordPauseCause':
        return this.answer(effect.tag)(attempt(() => vm.process.recordPauseCause(effect.cause)));
      case 'checkUnchanged':
        for (const file of vm.inspector.openFiles()) this.#knownFiles.add(file);
        return vm.inspector.checkLaunchUnchanged(options.launch, this.answer(effect.tag));
    }
  }
}

function isCommonEffect<Tag>(effect: { readonly type: string }): effect is SourceEffect<Tag> {
  return COMMON_EFFECTS.has(effect.type);
}
