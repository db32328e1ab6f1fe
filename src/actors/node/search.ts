/**
 * Retries VMs whose processes are alive but did not respond when the node started. Such a VM may be
 * running, so its name and ownership stay untouched until it responds or exits.
 */

import type { Guest, GuestReference, Hypervisor, MigratedKind } from '../../ports/hypervisor.ts';
import type { ArrivalRecord } from '../../protocols/migration/types.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import type { NodeView } from '../view/view.ts';
import type { FoundGuest, NodeContext, UnresponsiveGuest, VmSearchResult } from './messages.ts';

const SEARCH_RETRY_INTERVAL_US = 5_000_000;

export class UnresponsiveVmSearch {
  readonly #hypervisors: Hypervisors;
  readonly #view: NodeView;

  constructor(
    hypervisors: Hypervisors,
    view: NodeView,
    unresponsive: readonly UnresponsiveGuest[],
    context: NodeContext,
  ) {
    this.#hypervisors = hypervisors;
    this.#view = view;
    for (const guest of unresponsive) this.#scheduleRetry(guest, context);
  }

  search(unresponsive: UnresponsiveGuest, context: NodeContext): void {
    const done = context.completion<FoundGuest>((outcome) => ({
      type: 'searched',
      unresponsive,
      outcome,
    }));
    context.effect(() => findUnresponsiveGuest(this.#hypervisors, unresponsive, done));
  }

  /**
   * Handles the result of a retry. Returns undefined, and schedules another, if the VM still does
   * not respond.
   */
  onSearchResult(
    { unresponsive, outcome }: VmSearchResult,
    context: NodeContext,
  ): FoundGuest | undefined {
    if (!outcome.ok) {
      this.#scheduleRetry(unresponsive, context);
      return undefined;
    }
    this.#view.setUnresponsive(unresponsive.reference.name, null);
    return outcome.value;
  }

  #scheduleRetry(unresponsive: UnresponsiveGuest, context: NodeContext): void {
    const { name, pid } = unresponsive.reference;
    const retryMessage = { type: 'searchAgain', unresponsive } as const;
    context.setTimer(
      `search ${name} ${pid}`,
      context.nowUs() + SEARCH_RETRY_INTERVAL_US,
      retryMessage,
    );
  }
}

/** Fails if the guest's process may be alive, but cannot be taken over. */
export function findGuest(
  hypervisors: Hypervisors,
  reference: GuestReference,
  done: Completion<FoundGuest>,
): void {
  const hypervisor = hypervisors.get(reference.kind);
  if (hypervisor === undefined) return done(failed(unsupportedKindError(reference)));
  hypervisor.adopt(reference, done);
}

export function killUnresponsiveGuest(
  hypervisors: Hypervisors,
  reference: GuestReference,
  done: Completion<void>,
): void {
  const hypervisor = hypervisors.get(reference.kind);
  if (hypervisor === undefined) return done(failed(unsupportedKindError(reference)));
  hypervisor.kill(reference, done);
}

function unsupportedKindError({ name, kind }: GuestReference): DwcpError {
  const what = `cannot recover "${name}": this host does not support VMs of kind ${kind}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Start the agent with the release and configuration that started this VM.',
  });
}

/**
 * Like {@link findGuest}, for a VM that was migrating to this host. Kills a post-copy VM that
 * neither runs nor has all of its memory, because the stream with the remaining pages ended when
 * the agent stopped. A VM that does not respond may be the only complete copy, so it is kept.
 */
export function findUsableArrivedGuest(
  hypervisors: Hypervisors,
  { reference, postcopy }: ArrivalRecord,
  done: Completion<FoundGuest>,
): void {
  findGuest(hypervisors, reference, (searchResult) => {
    if (!searchResult.ok || searchResult.value === null || !postcopy) return done(searchResult);
    const guest = searchResult.value;
    checkRunningOrFullyReceived(guest, (isUsable) => {
      if (!isUsable.ok) {
        guest.detach();
        return done(isUsable);
      }
      if (isUsable.value) return done(searchResult);
      guest.kill((killed) => done(killed.ok ? succeeded(null) : killed));
    });
  });
}

function checkRunningOrFullyReceived(guest: Guest, done: Completion<boolean>): void {
  guest.state((state) => {
    if (!state.ok) return done(state);
    if (state.value === 'running') return done(succeeded(true));
    if (!guest.postcopy) return done(succeeded(false));
    guest.postcopy.isTransferComplete(done);
  });
}

function findUnresponsiveGuest(
  hypervisors: Hypervisors,
  unresponsive: UnresponsiveGuest,
  done: Completion<FoundGuest>,
): void {
  if (unresponsive.type === 'arrival')
    return findUsableArrivedGuest(hypervisors, unresponsive.record, done);
  findGuest(hypervisors, unresponsive.reference, done);
}

export type Hypervisors = ReadonlyMap<MigratedKind, Hypervisor>;
