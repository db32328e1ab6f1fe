/** Polls each managed VM several times a second while its state may have changed. */

import type { Guest, WorkloadReport } from '../../ports/hypervisor.ts';
import { firstAlignedTickUs } from '../../util/aligned-ticks.ts';
import { schedulePoll } from '../host/poll.ts';
import type { NodeView } from '../view/view.ts';
import type { VmRunReporter } from './custody/run-reports.ts';
import type { FaultWatch } from './fault-watch.ts';
import { type GuestState, isStatusCurrent, type ManagedGuest } from './managed-guest.ts';
import type { NodeContext } from './messages.ts';

export const POLL_INTERVAL_US = 200_000;
/** For the changes that no event reports, such as a hot-plugged device that blocks migration. */
const FULL_VM_POLL_INTERVAL_US = 3_000_000;
/**
 * The maximum number of unanswered state polls per VM. More would fill a hung QEMU's command queue
 * and block the command that resumes the VM.
 */
const PENDING_POLLS_MAX = 4;

export class GuestPoller {
  readonly #guests: ReadonlyMap<string, ManagedGuest>;
  readonly #view: NodeView;
  readonly #faults: FaultWatch;
  readonly #runReporter: VmRunReporter;
  readonly #guestsWithHeadStart = new WeakSet<Guest>();
  readonly #pendingPollCountByGuest = new WeakMap<Guest, number>();
  #lastPollAtUs = -FULL_VM_POLL_INTERVAL_US;

  constructor(
    guests: ReadonlyMap<string, ManagedGuest>,
    view: NodeView,
    faults: FaultWatch,
    runReporter: VmRunReporter,
  ) {
    this.#guests = guests;
    this.#view = view;
    this.#runReporter = runReporter;
    this.#faults = faults;
  }

  pollAll(context: NodeContext): void {
    const [lastPollAtUs, nowUs] = [this.#lastPollAtUs, context.nowUs()];
    this.#lastPollAtUs = nowUs;
    for (const managed of this.#guests.values()) {
      if (this.#guestsWithHeadStart.has(managed.guest) || managed.guest.stopped) continue;
      const isFullPollDue =
        nowUs >= firstAlignedTickUs(lastPollAtUs, FULL_VM_POLL_INTERVAL_US, managed.pollStaggerUs);
      if (isFullPollDue || !this.#isGuestStatusUnchanged(managed))
        this.pollState(managed.guest, context);
      if (isFullPollDue) this.#faults.check(managed, context);
      this.#runReporter.poll(managed, context);
    }
    if (this.#guests.size > 0) this.pollLater(context);
  }

  pollLater(context: NodeContext): void {
    schedulePoll(context, POLL_INTERVAL_US);
  }

  /** Polls a VM that was migrated here, once it has had its head start. */
  pollAfterHeadStart(guest: Guest, headStartUs: number, context: NodeContext): void {
    if (headStartUs === 0) return this.pollState(guest, context);
    this.#guestsWithHeadStart.add(guest);
    const { name } = guest.reference;
    const message = { type: 'headStartOver', name } as const;
    context.setTimer(`head start ${name}`, context.nowUs() + headStartUs, message);
  }

  endHeadStart(name: string, context: NodeContext): void {
    const guest = this.#guests.get(name)?.guest;
    if (guest && this.#guestsWithHeadStart.delete(guest)) this.pollState(guest, context);
  }

  pollState(guest: Guest, context: NodeContext): void {
    const addPendingPolls = (delta: number): void =>
      void this.#pendingPollCountByGuest.set(
        guest,
        (this.#pendingPollCountByGuest.get(guest) ?? 0) + delta,
      );
    if (this.#pendingPollCountByGuest.get(guest) === PENDING_POLLS_MAX) return;
    addPendingPolls(1);
    const notifyStateObserved = context.listener<{
      readonly state: GuestState;
      readonly workload: WorkloadReport | null;
    }>((observation) => ({ type: 'observed', guest, ...observation }));
    context.effect(() =>
      guest.state((state) => {
        addPendingPolls(-1);
        if (!state.ok) return;
        guest.workload((workload) => {
          notifyStateObserved({
            state: state.value,
            workload: workload.ok ? workload.value : null,
          });
        });
      }),
    );
  }

  #isGuestStatusUnchanged(managed: ManagedGuest): boolean {
    const { guest } = managed;
    if (!guest.vmm?.isUnchanged || this.#pendingPollCountByGuest.get(guest)) return false;
    return isStatusCurrent(managed, this.#view);
  }
}
