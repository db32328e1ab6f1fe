/** A stopped VM in a migration. Its reference holds all of it, so it outlasts a reboot too. */

import type { Clock } from '../../ports/clock.ts';
import type {
  Guest,
  GuestDescription,
  GuestParking,
  GuestReference,
  GuestState,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
  StoppedGuest,
  WorkloadReport,
} from '../../ports/hypervisor.ts';
import type { OpenImage } from '../../ports/ownership/history.ts';
import type { LoggedVm, StoppedVm, StoppedVmHost } from '../../ports/stopped-vm.ts';
import { EMPTY_LAUNCH } from '../../ports/vmm/launch-data.ts';
import { cannotHoldMigrationError } from '../../protocols/migration/unholdable.ts';
import { changedWhileStoppedError } from '../../protocols/vms/stopped/departure.ts';
import { selectFiles } from '../../protocols/vms/stopped/files.ts';
import { type Completion, failed, outcomeOf, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { pickDiskDescription } from '../vmm/disk-parameters.ts';
import { answerLater, NoMemoryOutgoing } from './no-memory.ts';

export interface StoppedDependencies {
  readonly host: StoppedVmHost;
  readonly clock: Clock;
}

export interface StoppedReference extends GuestReference {
  readonly vm: StoppedVm;
  /** At the source: what `vm` was read from. */
  readonly logged?: LoggedVm;
  /** At the destination: the files that were copied. */
  readonly arrived?: readonly string[];
}

/** There is no process, so an epoch tells this stay of the VM from its others. */
export function stoppedReferenceOf(name: string, epoch: number, vm: StoppedVm): StoppedReference {
  return { kind: 'stopped', name, pid: 0, startTicks: epoch, socketPath: '', vm };
}

export class StoppedVmGuest implements Guest, StoppedGuest {
  readonly reference: StoppedReference;
  readonly description: GuestDescription;
  readonly parking: GuestParking;
  readonly stopped: StoppedGuest = this;
  readonly #host: StoppedVmHost;
  readonly #clock: Clock;

  constructor({ host, clock }: StoppedDependencies, reference: StoppedReference) {
    this.#host = host;
    this.#clock = clock;
    this.reference = reference;
    this.description = {
      kind: 'stopped',
      name: reference.name,
      // The least that a migration takes.
      memoryBytes: PAGE_BYTES,
      pageBytes: PAGE_BYTES,
      machine: {},
      launch: EMPTY_LAUNCH,
    };
    const doNothing = (done: Completion<void>): void => answerLater(clock, done, undefined);
    const flags = { isLatched: false, isParked: false, hasPaused: false };
    this.parking = { ...flags, park: doNothing, unpark: doNothing };
  }

  get loggedImages(): readonly OpenImage[] {
    return this.reference.vm.images;
  }

  /** Includes the read-only files, which need no copy if they are proven shared. */
  images(done: Completion<readonly OpenImage[]>): void {
    const images = this.reference.vm.files
      .filter(({ use, isShared }) => use === 'disk' || (use === 'readOnly' && !isShared))
      .map(({ name: drive, file, isShared }) => {
        return { drive, file, isShared, format: '', backingFiles: [] };
      });
    answerLater(this.#clock, done, images);
  }

  describe(options: MigrationRequestOptions, done: Completion<GuestDescription>): void {
    const { name, vm } = this.reference;
    const described = outcomeOf(() => {
      if (options.hold) throw cannotHoldMigrationError(name, 'it is stopped');
      const disks = selectFiles(vm.files, options);
      const launch = { ...EMPTY_LAUNCH, disks, vm, hasWritableDisks: vm.images.length > 0 };
      return { ...this.description, launch, disks: disks.copied.map(pickDiskDescription) };
    });
    this.#clock.setTimer(this.#clock.nowUs(), () => done(described));
  }

  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void {
    const rest = new NoMemoryOutgoing(this.#clock, {
      freezeForSwitchover: (frozen) => this.#checkUnchanged(frozen),
      destroySource: (destroyed) => this.kill(destroyed),
    });
    if (options.launch.disks.copied.length === 0) answerLater(this.#clock, done, rest);
    else this.#host.send(this.reference.name, options, rest, done);
  }

  /** Nothing keeps an operator from `virsh edit`, a snapshot or `qemu-img` during the copy. */
  #checkUnchanged(done: Completion<void>): void {
    const { name, vm, logged } = this.reference;
    if (logged === undefined) return done(failed(changedWhileStoppedError(name)));
    this.#host.inspect(logged, (now) => {
      if (!now.ok) return done(now);
      const isUnchanged = comparedPartOf(now.value) === comparedPartOf(vm);
      done(isUnchanged ? succeeded(undefined) : failed(changedWhileStoppedError(name)));
    });
  }

  settle(done: Completion<void>): void {
    const { name, vm, arrived = null } = this.reference;
    this.#host.settle(name, vm, arrived, done);
  }

  retire(done: Completion<void>): void {
    this.#host.retire(this.reference.name, this.reference.vm, done);
  }

  /** The cluster removes the definition that stays behind, unless that has snapshots. */
  kill(done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  state(done: Completion<GuestState>): void {
    answerLater(this.#clock, done, 'paused');
  }

  workload(done: Completion<WorkloadReport | null>): void {
    answerLater(this.#clock, done, null);
  }

  preflight(_: unknown, done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  unfreeze(done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  pause(done: Completion<void>): void {
    answerLater(this.#clock, done, undefined);
  }

  onExit(): void {}

  detach(): void {}
}

/** Leaves out the used space, which a file system may change by itself. */
function comparedPartOf({ definition, files }: StoppedVm): string {
  return JSON.stringify([definition, files.map((each) => ({ ...each, usedBytes: 0 }))]);
}
