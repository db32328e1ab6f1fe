/**
 * Lets go of a stopped VM after its migration, at the destination or, after a failure, at the source.
 * Until then its record stays, so a restarted agent begins again.
 */

import type { Guest, StoppedGuest } from '../../../ports/hypervisor.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import { ownerQuery } from '../../../protocols/ownership/custody.ts';
import { type Settlement, settlementOf } from '../../../protocols/vms/stopped/settlement.ts';
import { DwcpError } from '../../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../../../util/steps.ts';
import type { GuestTable } from '../guests.ts';
import type { NodeContext, StoppedVmSettled } from '../messages.ts';
import { type NodeActorOptions, reportFault } from '../options.ts';

const RETRY_DELAY_US = { wait: 100_000, failure: 2_000_000 };

export class StoppedVmSettler {
  readonly #options: NodeActorOptions;
  readonly #guests: GuestTable;
  readonly #isInUse: (vm: string) => boolean;
  /** Infinite during an attempt. */
  readonly #nextAttemptUsByGuest = new WeakMap<Guest, number>();
  readonly #lastFailureByGuest = new WeakMap<Guest, string>();

  /** `isInUse` tells whether a migration has the VM, or is about to. */
  constructor(options: NodeActorOptions, guests: GuestTable, isInUse: (vm: string) => boolean) {
    this.#options = options;
    this.#guests = guests;
    this.#isInUse = isInUse;
  }

  /** Call it after every message. The node polls while it holds a VM. */
  review(context: NodeContext): void {
    for (const name of this.#options.view.heldStoppedVms) {
      const managed = this.#guests.get(name);
      const stopped = managed?.guest.stopped;
      if (!managed?.isRecorded || stopped === undefined || this.#isInUse(name)) continue;
      const { guest, recordedEpoch } = managed;
      if (context.nowUs() < (this.#nextAttemptUsByGuest.get(guest) ?? 0)) continue;
      this.#nextAttemptUsByGuest.set(guest, Number.POSITIVE_INFINITY);
      const done = context.completion<Settlement>((outcome) => {
        return { type: 'stoppedVmSettled', guest, outcome };
      });
      context.effect(() => runStepsWithoutClock(this.#settle(name, stopped, recordedEpoch), done));
    }
  }

  onSettled({ guest, outcome }: StoppedVmSettled, context: NodeContext): void {
    const { name } = guest.reference;
    if (this.#guests.get(name)?.guest !== guest) return;
    if (!outcome.ok) this.#reportOnce(guest, outcome.error);
    if (!outcome.ok || outcome.value.type === 'wait') {
      const delayUs = RETRY_DELAY_US[outcome.ok ? 'wait' : 'failure'];
      return void this.#nextAttemptUsByGuest.set(guest, context.nowUs() + delayUs);
    }
    this.#guests.forget(name);
    if (outcome.value.type === 'settle') this.#guests.ended(name, outcome.value.epoch, context);
    else context.effect(() => this.#options.storage.remove(`guest/${name}`, () => {}));
  }

  *#settle(vm: string, stopped: StoppedGuest, epoch: number): Steps<Settlement> {
    const { id: host, ownership } = this.#options;
    const answer = yield* call<OwnershipAnswer>((done) =>
      ownership.propose([ownerQuery(vm, host)], null, done),
    );
    const settlement = settlementOf({ host, epoch, images: stopped.loggedImages }, answer.vm);
    if (settlement.type !== 'settle') return settlement;
    yield* call<void>((done) => stopped.settle(done));
    for (const report of settlement.reports)
      yield* call<OwnershipAnswer>((done) => ownership.propose([report], null, done));
    return settlement;
  }

  #reportOnce(guest: Guest, { code, message }: DwcpError): void {
    if (this.#lastFailureByGuest.get(guest) === message) return;
    this.#lastFailureByGuest.set(guest, message);
    const what = `"${guest.reference.name}" cannot start until its migration has ended on this host: ${message}`;
    reportFault(this.#options, new DwcpError(code, what, { hint: 'The agent keeps trying.' }));
  }
}
