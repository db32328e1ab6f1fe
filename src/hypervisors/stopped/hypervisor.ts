/** Implements the `Hypervisor` interface for stopped VMs of every kind, on a real or a simulated host. */

import type {
  Guest,
  GuestDescription,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../ports/hypervisor.ts';
import type { LoggedVm, StoppedLaunch, StoppedVm } from '../../ports/stopped-vm.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import { type Completion, succeeded } from '../../util/errors.ts';
import { call, runSteps, type Steps } from '../../util/steps.ts';
import {
  type StoppedDependencies,
  type StoppedReference,
  StoppedVmGuest,
  stoppedReferenceOf,
} from './guest.ts';
import { answerLater, NoMemoryIncoming } from './no-memory.ts';

export class StoppedHypervisor implements Hypervisor {
  readonly kind = 'stopped';
  readonly #dependencies: StoppedDependencies;

  constructor(dependencies: StoppedDependencies) {
    this.#dependencies = dependencies;
  }

  /** Makes a guest of a stopped VM, so that it can migrate. It changes nothing. */
  inspect(logged: LoggedVm, done: Completion<Guest>): void {
    const guestOf = (vm: StoppedVm): Guest =>
      this.#guestOf({ ...stoppedReferenceOf(logged.name, logged.lastEpoch, vm), logged });
    this.#dependencies.host.inspect(logged, (vm) =>
      done(vm.ok ? succeeded(guestOf(vm.value)) : vm),
    );
  }

  noteDeparture(name: string, spec: StoredSpec): void {
    this.#dependencies.host.noteDeparture(
      name,
      spec,
      spec.kind === 'memory' ? [] : spec.sharedDisks,
    );
  }

  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    answerLater(this.#dependencies.clock, done, this.#guestOf(reference as StoppedReference));
  }

  prepareIncoming(options: IncomingOptions<StoppedLaunch>, done: Completion<IncomingGuest>): void {
    runSteps(this.#dependencies.clock, this.#prepare(options), done);
  }

  checkIncoming(
    description: GuestDescription<StoppedLaunch>,
    done: Completion<MigrationWarnings | null>,
  ): void {
    this.#dependencies.host.check(description, done);
  }

  kill(_: GuestReference, done: Completion<void>): void {
    answerLater(this.#dependencies.clock, done, undefined);
  }

  markManaged(): void {}

  exitCauseOf(): 'unknown' {
    return 'unknown';
  }

  removeOrphans(_: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    answerLater(this.#dependencies.clock, done, []);
  }

  #guestOf(reference: StoppedReference): Guest {
    return new StoppedVmGuest(this.#dependencies, reference);
  }

  *#prepare(options: IncomingOptions<StoppedLaunch>): Steps<IncomingGuest> {
    const { host, clock } = this.#dependencies;
    const { description, epoch } = options;
    const { vm, disks } = description.launch;
    const admit = (done: Completion<void>): void => host.admit(description, done);
    yield* call(admit);
    const arrived = disks.copied.map(({ file }) => file);
    const guest = this.#guestOf({ ...stoppedReferenceOf(description.name, epoch, vm), arrived });
    // The VM is admitted again once it has arrived, because the header of an image can name any file.
    const rest = new NoMemoryIncoming(clock, guest, admit);
    return yield* call<IncomingGuest>((done) => host.receive(options, rest, done));
  }
}
