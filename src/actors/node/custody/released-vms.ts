/**
 * Frees the names of released VMs. A release leaves this host as the VM's owner in the log, without
 * an off note, so that no host can start the VM. That lasts until `releasedVmVerdict` ends it.
 */

import type { OwnershipAnswer, OwnershipCommand } from '../../../ports/ownership/types.ts';
import {
  ownerQuery,
  type ReleasedVmVerdict,
  releasedVmVerdict,
} from '../../../protocols/ownership/custody.ts';
import { nextAlignedTickUs } from '../../../util/aligned-ticks.ts';
import type { ActorContext } from '../../host/system.ts';
import type { ReleasedVmMessage } from '../messages.ts';
import type { NodeActorOptions } from '../options.ts';

type Context = Pick<
  ActorContext<ReleasedVmMessage>,
  'completion' | 'effect' | 'nowUs' | 'setTimer'
>;

const POLL_INTERVAL_US = 1_000_000;
/** How long `release` waits for each answer of the log. It succeeds without them, too. */
export const RELEASE_TIMEOUT_MS = 2_000;

export class ReleasedVms<C extends Context> {
  readonly #options: NodeActorOptions;
  readonly #proposeUntilApplied: (command: OwnershipCommand, context: C) => void;
  /** The ownership epoch under which each VM was last seen released. */
  readonly #epochByVm = new Map<string, number>();
  readonly #vmsBeingQueried = new Set<string>();

  constructor(
    options: NodeActorOptions,
    proposeUntilApplied: (command: OwnershipCommand, context: C) => void,
  ) {
    this.#options = options;
    this.#proposeUntilApplied = proposeUntilApplied;
  }

  /**
   * Call it only once the VM's record is removed. `onReleased` waits until the name is free, if it
   * can be freed now, because the caller may use it on another host next.
   */
  watch(vm: string, epoch: number, context: C, onReleased?: () => void): void {
    this.#epochByVm.set(vm, epoch);
    this.#pollLater(context);
    if (onReleased !== undefined) this.#query(vm, context, onReleased);
  }

  /** For a VM that is managed again. */
  forget(vm: string): void {
    this.#epochByVm.delete(vm);
  }

  receive(message: ReleasedVmMessage, context: C): void {
    if (message.type === 'pollReleased') return this.#poll(context);
    const { vm, isLogCurrent, onReleased } = message;
    if (onReleased === undefined) this.#vmsBeingQueried.delete(vm);
    if (isLogCurrent && this.#verdictOf(vm) !== 'keep') this.#free(vm, context, onReleased);
    else if (onReleased !== undefined) context.effect(onReleased);
  }

  #poll(context: C): void {
    for (const vm of this.#epochByVm.keys()) {
      if (this.#vmsBeingQueried.has(vm) || this.#verdictOf(vm) === 'keep') continue;
      this.#vmsBeingQueried.add(vm);
      this.#query(vm, context);
    }
    if (this.#epochByVm.size > 0) this.#pollLater(context);
  }

  #pollLater(context: C): void {
    const atUs = nextAlignedTickUs(context.nowUs(), POLL_INTERVAL_US);
    context.setTimer('pollReleased', atUs, { type: 'pollReleased' });
  }

  #verdictOf(vm: string): ReleasedVmVerdict {
    const { offRecords, isDefined, isBeingAdopted } = this.#options;
    if (!this.#epochByVm.has(vm)) return 'keep';
    const released = offRecords.releasedProcessOf(vm);
    if (released !== null) this.#epochByVm.set(vm, released.epoch);
    return releasedVmVerdict({
      mayRun: released !== null,
      isDefined: isDefined(vm),
      isBeingAdopted: isBeingAdopted(vm),
    });
  }

  /** Brings this host's log up to date, because it may still lack the VM's definition. */
  #query(vm: string, context: C, onReleased?: () => void): void {
    const { id: host, ownership } = this.#options;
    const done = context.completion<OwnershipAnswer>(({ ok }) => {
      return { type: 'releasedQueried', vm, isLogCurrent: ok, onReleased };
    });
    context.effect(() =>
      ownership.propose([ownerQuery(vm, host)], onReleased ? RELEASE_TIMEOUT_MS : null, done),
    );
  }

  #free(vm: string, context: C, onReleased?: () => void): void {
    const { id: host, unregisterGate, offRecords } = this.#options;
    const epoch = this.#epochByVm.get(vm) ?? 0;
    this.#epochByVm.delete(vm);
    const unregister = { type: 'unregister', vm, host, epoch } as const;
    context.effect(() => offRecords.endRelease(vm));
    this.#proposeUntilApplied(unregister, context);
    if (onReleased !== undefined)
      context.effect(() => unregisterGate.propose([unregister], RELEASE_TIMEOUT_MS, onReleased));
  }
}
