/**
 * Retries VMs whose processes are alive but did not respond when the node started. Such a VM may be
 * running, so its name and ownership stay untouched until it responds or exits.
 */
import type { Guest, GuestReference } from '../../ports/hypervisor.ts';
import type { ArrivalRecord, FenceRecord } from '../../protocols/migration/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { NodeContext } from './messages.ts';
import type { Hypervisors } from './recovery.ts';

export type SilentGuest =
  | {
      readonly type: 'guest';
      readonly reference: GuestReference;
      readonly epoch: number;
      /** The record of the migration that froze the VM for switchover, if any. */
      readonly fence: FenceRecord | null;
    }
  | {
      readonly type: 'arrival';
      readonly reference: GuestReference;
      readonly record: ArrivalRecord;
    };

/** Null when the guest's process is certainly gone. */
export type Found = Guest | null;

export interface Searched {
  readonly type: 'searched';
  readonly silent: SilentGuest;
  readonly outcome: Outcome<Found>;
}

const AGAIN_US = 5_000_000;

export class NodeSearch {
  readonly #hypervisors: Hypervisors;
  /** The pids of unresponsive VMs by name. No new VM may take these names. */
  readonly #names: Map<string, number>;

  constructor(
    hypervisors: Hypervisors,
    names: Map<string, number>,
    silent: readonly SilentGuest[],
    context: NodeContext,
  ) {
    this.#hypervisors = hypervisors;
    this.#names = names;
    for (const guest of silent) this.#later(guest, context);
  }

  search(silent: SilentGuest, context: NodeContext): void {
    const done = context.completion<Found>((outcome) => ({ type: 'searched', silent, outcome }));
    context.effect(() => findSilent(this.#hypervisors, silent, done));
  }

  /**
   * Handles the result of a retry. Returns undefined, and schedules another, if the VM still does
   * not respond.
   */
  found({ silent, outcome }: Searched, context: NodeContext): Found | undefined {
    if (!outcome.ok) {
      this.#later(silent, context);
      return undefined;
    }
    this.#names.delete(silent.reference.name);
    return outcome.value;
  }

  #later(silent: SilentGuest, context: NodeContext): void {
    const { name, pid } = silent.reference;
    const again = { type: 'searchAgain', silent } as const;
    context.setTimer(`search ${name} ${pid}`, context.nowUs() + AGAIN_US, again);
  }
}

/** Fails if the guest's process may be alive, but cannot be taken over. */
export function findGuest(
  hypervisors: Hypervisors,
  reference: GuestReference,
  done: Completion<Found>,
): void {
  const hypervisor = hypervisors.get(reference.kind);
  if (hypervisor === undefined) return done(failed(unsupported(reference)));
  hypervisor.adopt(reference, done);
}

export function killSilent(
  hypervisors: Hypervisors,
  reference: GuestReference,
  done: Completion<void>,
): void {
  const hypervisor = hypervisors.get(reference.kind);
  if (hypervisor === undefined) return done(failed(unsupported(reference)));
  hypervisor.kill(reference, done);
}

function unsupported({ name, kind }: GuestReference): DwcpError {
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
export function findArrival(
  hypervisors: Hypervisors,
  { reference, postcopy }: ArrivalRecord,
  done: Completion<Found>,
): void {
  findGuest(hypervisors, reference, (found) => {
    if (!found.ok || found.value === null || !postcopy) return done(found);
    const guest = found.value;
    runsOrIsWhole(guest, (isUsable) => {
      if (!isUsable.ok) {
        guest.detach();
        return done(isUsable);
      }
      if (isUsable.value) return done(found);
      guest.kill((killed) => done(killed.ok ? succeeded(null) : killed));
    });
  });
}

function runsOrIsWhole(guest: Guest, done: Completion<boolean>): void {
  guest.state((state) => {
    if (!state.ok) return done(state);
    if (state.value === 'running') return done(succeeded(true));
    if (guest.hasAllMemory === undefined) return done(succeeded(false));
    guest.hasAllMemory(done);
  });
}

function findSilent(hypervisors: Hypervisors, silent: SilentGuest, done: Completion<Found>): void {
  if (silent.type === 'arrival') return findArrival(hypervisors, silent.record, done);
  findGuest(hypervisors, silent.reference, done);
}
