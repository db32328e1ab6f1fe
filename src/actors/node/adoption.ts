/**
 * The adoption of a guest. The log registers the guest before its process starts, so nothing starts without a majority.
 * A failed start is unregistered again, once its process is gone.
 */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import { type StartVerdict, startVerdict } from '../../protocols/ownership/custody.ts';
import type { OwnershipAnswer, VmOwnership } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { shellWord } from '../../util/input/name.ts';
import type { ActorRef } from '../host/system.ts';
import { mayRun } from '../migration/admission.ts';
import type { OffNotes } from './custody/off-notes.ts';
import type { NodeMessage } from './messages.ts';
import type { NodeView } from './view.ts';

/** An election takes under a second, but links may need several seconds to come up. */
const REGISTER_TIMEOUT_MS = 10_000;
const ENDED: ReadonlySet<string> = new Set(['completed', 'failed', 'cancelled']);

export interface AdoptionParts {
  readonly host: string;
  readonly ownership: Ownership;
  readonly node: ActorRef<NodeMessage>;
  readonly view: NodeView;
  readonly offNotes: OffNotes;
}

export interface Candidate {
  readonly name: string;
  /** Finds or starts the guest. */
  readonly open: (done: Completion<Guest>) => void;
  /** `open` finds a running process. That makes no second copy, and the process is never killed here. */
  readonly adoptsProcess?: boolean;
}

/** `isKnownOff`: no other process of the VM can run here, so a failed adoption may free the name. */
interface Registered {
  readonly epoch: number;
  readonly isKnownOff: boolean;
}

export class Adoption {
  readonly #parts: AdoptionParts;
  /** Names with an adoption in progress. A second adoption could undo the first adoption's registration. */
  readonly #names = new Set<string>();

  constructor(parts: AdoptionParts) {
    this.#parts = parts;
  }

  /** Completes with the guest's name once it is managed here. */
  adopt(candidate: Candidate, done: Completion<string>): void {
    const { name } = candidate;
    const { host, view } = this.#parts;
    const pid = view.silent.get(name);
    // The log already gives a silent guest to this host, and so would not prevent a second copy.
    if (pid !== undefined) return done(failed(mayRun(name, host, pid)));
    if (this.#names.has(name) || view.guests.has(name)) {
      return done(failed(guestState(`"${name}" is already managed here`)));
    }
    this.#names.add(name);
    const end: Completion<string> = (outcome) => {
      this.#names.delete(name);
      done(outcome);
    };
    this.#register(candidate, true, (registered) => {
      if (!registered.ok) return end(registered);
      const fail = (error: DwcpError): void => {
        if (registered.value.isKnownOff) this.#unregister(name, registered.value.epoch);
        end(failed(error));
      };
      candidate.open((opened) => {
        if (!opened.ok) return fail(opened.error);
        this.#manage(opened.value, registered.value.epoch, (managed) => {
          if (managed.ok) return end(managed);
          this.#takeBack(candidate, opened.value, (gone) => {
            if (gone.ok) return fail(managed.error);
            end(failed(leftRunning(opened.value, managed.error, gone.error)));
          });
        });
      });
    });
  }

  /**
   * Frees the name of a VM that this host owns and does not run, so that another host may start the VM. `isSaidOff` is an
   * operator's word that no process of the VM lives here, which replaces the host's own knowledge.
   */
  giveUp(vm: string, isSaidOff: boolean, done: Completion<unknown>): void {
    const { host, ownership, view } = this.#parts;
    const logged = ownership.get(vm);
    const mayBeHere = this.#names.has(vm) || view.guests.has(vm) || view.silent.has(vm);
    if (logged === null) return done(succeeded(null));
    const verdict = this.#verdict(logged);
    if (mayBeHere || verdict === 'migrating' || (isSaidOff && this.#isArriving(vm))) {
      return done(failed(guestState(`"${vm}" may run on "${host}" already`)));
    }
    if (verdict === 'mayRun' && !isSaidOff && logged.owner === host) {
      return done(failed(unrecorded(vm, host)));
    }
    // Until the log answers, a guest that started here would lose its entry.
    this.#names.add(vm);
    ownership.propose({ type: 'unregister', vm, host, epoch: logged.epoch }, null, (answered) => {
      this.#names.delete(vm);
      done(answered);
    });
  }

  #register(candidate: Candidate, mayRenew: boolean, done: Completion<Registered>): void {
    const { name: vm, adoptsProcess = false } = candidate;
    const { host, ownership } = this.#parts;
    ownership.propose({ type: 'register', vm, host }, REGISTER_TIMEOUT_MS, (answered) => {
      const entry = entryOf(vm, host, answered);
      if (!entry.ok) return done(entry);
      const { epoch } = entry.value;
      // The `unregister` of an earlier process may have been applied right behind this registration.
      const verdict = ownership.get(vm)?.epoch === epoch ? this.#verdict(entry.value) : 'renew';
      if (verdict === 'migrating' || this.#isArriving(vm)) {
        return done(failed(guestState(`"${vm}" is in a migration`)));
      }
      if (verdict === 'start') return done(succeeded({ epoch, isKnownOff: true }));
      if (verdict === 'mayRun' && adoptsProcess) {
        return done(succeeded({ epoch, isKnownOff: false }));
      }
      if (verdict === 'mayRun' || !mayRenew) return done(failed(unrecorded(vm, host)));
      ownership.propose({ type: 'unregister', vm, host, epoch }, REGISTER_TIMEOUT_MS, (freed) => {
        if (freed.ok) this.#register(candidate, false, done);
        else done(freed);
      });
    });
  }

  #verdict(entry: VmOwnership): StartVerdict {
    const { offNotes, ownership, view } = this.#parts;
    if (view.endedInMigration.has(entry.vm)) return 'migrating';
    return startVerdict(entry, offNotes.get(entry.vm), ownership.history(entry.vm));
  }

  /** The log gives a VM to its destination before the destination manages the guest. */
  #isArriving(vm: string): boolean {
    return [...this.#parts.view.migrations.values()].some(({ guest, side, phase }) => {
      return guest === vm && side === 'destination' && !ENDED.has(phase);
    });
  }

  #manage(guest: Guest, epoch: number, done: Completion<string>): void {
    if (this.#parts.node.tell({ type: 'adopt', guest, epoch, done }) === 'accepted') return;
    done(failed(new DwcpError('ERR_DWCP_CLOSED', 'the node does not take a guest now')));
  }

  /** Undoes `open`. A started process that cannot be killed keeps its name, and is not known to be off. */
  #takeBack({ name, adoptsProcess }: Candidate, guest: Guest, done: Completion<void>): void {
    if (adoptsProcess === true) {
      guest.detach();
      return done(succeeded(undefined));
    }
    guest.kill((killed) => {
      if (!killed.ok) {
        this.#parts.offNotes.drop(name);
        guest.detach();
      }
      done(killed);
    });
  }

  /** The proposal has no time-out, because the name of a guest that never ran must not stay taken. */
  #unregister(vm: string, epoch: number): void {
    const { host, ownership, offNotes } = this.#parts;
    offNotes.ended(vm, epoch);
    ownership.propose({ type: 'unregister', vm, host, epoch }, null, () => {});
  }
}

function entryOf(
  name: string,
  host: string,
  answered: Outcome<OwnershipAnswer>,
): Outcome<VmOwnership> {
  if (!answered.ok) return answered;
  const { value } = answered;
  if (value.ok && value.vm !== null) return succeeded(value.vm);
  const owner = value.vm?.owner;
  if (owner !== undefined && owner !== host) {
    return failed(
      new DwcpError('ERR_DWCP_NOT_OWNER', `"${name}" is a VM of "${owner}"`, {
        hint: `Choose another name, or move it from "${owner}". If that host is gone for good: dwcp vm claim ${shellWord(name)} --host-is-fenced`,
      }),
    );
  }
  return failed(
    new DwcpError('ERR_DWCP_LIMIT', 'the group knows as many VMs as it can', {
      hint: 'End a guest that is not needed any more.',
    }),
  );
}

function guestState(message: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', message);
}

function unrecorded(vm: string, host: string): DwcpError {
  const what = `"${vm}" may still run on "${host}": the log gives it to that host, whose agent has no record of its process`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `An emptied or restored data directory does that. Look for the process on ${host}, and adopt it or end it. Once none runs: dwcp vm stop ${shellWord(vm)} --already-off`,
  });
}

function leftRunning({ reference }: Guest, cause: DwcpError, unkilled: DwcpError): DwcpError {
  const { name, pid } = reference;
  const what = `${cause.message}; the process of "${name}" (pid ${pid}) could not be ended: ${unkilled.message}`;
  return new DwcpError(cause.code, what, {
    hint: `End that process, and then: dwcp vm stop ${shellWord(name)} --already-off`,
    cause,
  });
}
