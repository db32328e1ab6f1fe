/** Finds the VMs that QEMU has paused for a fault, and those that hang. */

import type { Guest } from '../../ports/hypervisor.ts';
import { VM_FAULTS, type VmFault } from '../../ports/vm-problems.ts';
import type { NodeView } from '../view/view.ts';
import type { ManagedGuest } from './managed-guest.ts';
import type { FaultChecked, NodeContext } from './messages.ts';

/** Checks are counted rather than seconds, so that an agent that has stalled blames no VM. */
const UNANSWERED_CHECKS_MAX = 4;

export class FaultWatch {
  readonly #view: NodeView;
  readonly #unansweredCountByGuest = new WeakMap<Guest, number>();
  /** One question at a time, because each occupies a thread of libvirtd while QEMU hangs. */
  readonly #askedGuests = new WeakSet<Guest>();

  constructor(view: NodeView) {
    this.#view = view;
  }

  /** Call it every few seconds. */
  check({ guest, migrationId, hasExited }: ManagedGuest, context: NodeContext): void {
    const { name } = guest.reference;
    const state = this.#view.guests.get(name)?.state;
    const isFrozen = state !== 'running' && state !== 'paused';
    const isExempt = guest.parking.isParked || (isFrozen ? migrationId !== null : !guest.vmm);
    if (hasExited || isExempt) return this.forget(guest);
    const unansweredCount = this.#unansweredCountByGuest.get(guest) ?? 0;
    this.#unansweredCountByGuest.set(guest, unansweredCount + 1);
    if (unansweredCount >= UNANSWERED_CHECKS_MAX)
      this.#view.problems.set(name, 'unresponsive', true);
    if (!isFrozen) this.ask(guest, context);
  }

  ask(guest: Guest, context: NodeContext): void {
    const { vmm } = guest;
    if (vmm === undefined || guest.parking.isParked || this.#askedGuests.has(guest)) return;
    this.#askedGuests.add(guest);
    const answered = context.completion<VmFault | null>((outcome) => {
      return { type: 'faultChecked', guest, outcome };
    });
    context.effect(() => vmm.fault(answered));
  }

  onAnswer({ guest, outcome }: FaultChecked): void {
    this.#askedGuests.delete(guest);
    if (outcome.ok) this.#record(guest, outcome.value);
  }

  forget(guest: Guest): void {
    this.#record(guest, null);
  }

  #record(guest: Guest, fault: VmFault | null): void {
    const { name } = guest.reference;
    this.#unansweredCountByGuest.delete(guest);
    for (const each of VM_FAULTS) this.#view.problems.set(name, each, each === fault);
    this.#view.problems.set(name, 'unresponsive', false);
  }
}
