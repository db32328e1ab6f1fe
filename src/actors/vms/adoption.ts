/**
 * Starts managing a VM. The VM is registered in the log before its process starts, so nothing
 * starts without a quorum. If the start fails, the VM is unregistered once its process is gone.
 */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import { type StartVerdict, startVerdict } from '../../protocols/ownership/custody.ts';
import type { OwnershipAnswer, VmOwnership } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { shellQuote } from '../../util/input/name.ts';
import type { ActorRef } from '../host/system.ts';
import type { OffNotes } from '../node/custody/off-notes.ts';
import type { NodeMessage } from '../node/messages.ts';
import { mayRun } from '../node/migrations/admission.ts';
import type { NodeView } from '../view/view.ts';

/**
 * How long to wait for the replicated log to register a VM. A leader election takes under a second,
 * but the links between hosts may need several seconds to come up.
 */
const REGISTER_TIMEOUT_MS = 10_000;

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
  /**
   * True if `open` attaches to a running process. That cannot create a second copy, and the process
   * is never killed on failure.
   */
  readonly adoptsProcess?: boolean;
  /**
   * libvirt has the process, so it outlives a crash of this agent during the start. If `open` fails
   * with `ERR_DWCP_OUTCOME_UNKNOWN`, the VM may be running and stays registered.
   */
  readonly isDomain?: boolean;
}

/**
 * The result of registering a VM in the replicated log. `isKnownOff` means that no other process of
 * the VM can be running here, so the VM may be unregistered again if its adoption fails.
 */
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

  /** The VMs that may get a process here at any moment. */
  get opening(): ReadonlySet<string> {
    return this.#names;
  }

  /** Completes with the guest's name once it is managed here. */
  adopt(candidate: Candidate, done: Completion<string>): void {
    const { name } = candidate;
    const { host, view } = this.#parts;
    const pid = view.silent.get(name);
    // Refuse if an unresponsive process of this VM exists here. Registering in the log would not
    // prevent a second copy, because the log already names this host as the owner.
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
        const mayBeUp = candidate.isDomain && error.code === 'ERR_DWCP_OUTCOME_UNKNOWN';
        if (registered.value.isKnownOff && !mayBeUp) this.#unregister(name, registered.value.epoch);
        end(failed(error));
      };
      this.#open(candidate, (opened) => {
        if (!opened.ok) return fail(opened.error);
        this.#manage(opened.value, registered.value.epoch, (managed) => {
          if (managed.ok) return end(managed);
          this.#takeBack(candidate, opened.value, (gone) => {
            if (candidate.isDomain && candidate.adoptsProcess) return end(managed);
            if (gone.ok) return fail(managed.error);
            end(failed(leftRunning(opened.value, managed.error, gone.error)));
          });
        });
      });
    });
  }

  /**
   * Frees the name of a VM that this host owns but does not run, so that another host may start it.
   * With `isConfirmedOff` the operator asserts that the VM has no process here, even if this host cannot
   * confirm that.
   */
  giveUp(vm: string, isConfirmedOff: boolean, done: Completion<unknown>): void {
    const { host, ownership, view } = this.#parts;
    const logged = ownership.get(vm);
    const mayBeHere = this.#names.has(vm) || view.guests.has(vm) || view.silent.has(vm);
    if (logged === null) return done(succeeded(null));
    const verdict = this.#verdict(logged);
    if (mayBeHere || verdict === 'migrating' || (isConfirmedOff && this.#isArriving(vm))) {
      return done(failed(guestState(`"${vm}" may already be running on "${host}"`)));
    }
    if (verdict === 'mayRun' && !isConfirmedOff && logged.owner === host) {
      return done(failed(unrecorded(vm, host)));
    }
    // Keep a VM of this name from starting until the log answers, because the pending `unregister`
    // would remove the new VM's log entry.
    this.#names.add(vm);
    ownership.propose({ type: 'unregister', vm, host, epoch: logged.epoch }, null, (answered) => {
      this.#names.delete(vm);
      done(answered);
    });
  }

  /** Whether a migration of the VM from or to this host is under way. */
  isMigrating(vm: string): boolean {
    return this.#parts.view.openMigrations().some(({ guest }) => guest === vm);
  }

  #open({ name, open, isDomain }: Candidate, done: Completion<Guest>): void {
    if (!isDomain) return open(done);
    this.#parts.offNotes.drop(name, (dropped) => (dropped.ok ? open(done) : done(dropped)));
  }

  #register(candidate: Candidate, mayRenew: boolean, done: Completion<Registered>): void {
    const { name: vm, adoptsProcess = false } = candidate;
    const { host, ownership } = this.#parts;
    ownership.propose({ type: 'register', vm, host }, REGISTER_TIMEOUT_MS, (answered) => {
      const entry = entryOf(vm, host, answered);
      if (!entry.ok) return done(entry);
      const { epoch } = entry.value;
      // If the VM's epoch in the log is no longer the one just returned, register again: an
      // `unregister` for an earlier process of the VM may have been applied right after this
      // registration.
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

  /**
   * Whether the VM is being migrated to this host. The log alone cannot tell, because it names the
   * destination as owner before the destination starts managing the VM.
   */
  #isArriving(vm: string): boolean {
    const open = this.#parts.view.openMigrations();
    return open.some(({ guest, side }) => guest === vm && side === 'destination');
  }

  #manage(guest: Guest, epoch: number, done: Completion<string>): void {
    if (this.#parts.node.tell({ type: 'adopt', guest, epoch, done }) === 'accepted') return;
    done(
      failed(
        new DwcpError(
          'ERR_DWCP_CLOSED',
          `the agent of ${this.#parts.host} is stopping or overloaded, and cannot take control of the VM "${guest.reference.name}"`,
          { hint: 'Try again once the agent responds: dwcp status' },
        ),
      ),
    );
  }

  /**
   * Undoes a failed adoption: detaches from a process that was already running, or kills one that
   * the adoption started. If the kill fails, the VM stays registered and is assumed to be possibly
   * running.
   */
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

  /**
   * Removes the VM from the replicated log after a failed adoption. The proposal has no timeout,
   * because the name of a VM that never ran must not stay taken.
   */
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
      new DwcpError(
        'ERR_DWCP_NOT_OWNER',
        `the VM "${name}" is owned by "${owner}", so this host cannot run a VM of that name`,
        {
          hint: `Choose another name, or migrate the VM from "${owner}". If "${owner}" is dead and powered off: dwcp vm claim ${shellQuote(name)} --host-is-fenced`,
        },
      ),
    );
  }
  return failed(
    new DwcpError(
      'ERR_DWCP_LIMIT',
      `cannot register "${name}": the cluster is at its limit of VMs`,
      {
        hint: 'Stop a VM that is no longer needed.',
      },
    ),
  );
}

function guestState(message: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_STATE', message, {
    hint: 'See the state of the VM with: dwcp vm list',
  });
}

function unrecorded(vm: string, host: string): DwcpError {
  const what = `"${vm}" may still run on "${host}": the cluster lists the VM on that host, but the agent there has no record of its process and cannot check or stop it`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: `This happens after a data directory was emptied or restored. Look for the process on ${host}, and adopt or kill it. Once no process is left: dwcp vm stop ${shellQuote(vm)} --already-off`,
  });
}

function leftRunning({ reference }: Guest, cause: DwcpError, unkilled: DwcpError): DwcpError {
  const { name, pid } = reference;
  const what = `${cause.message}; the process of "${name}" (pid ${pid}) could not be killed: ${unkilled.message}`;
  return new DwcpError(cause.code, what, {
    hint: `Kill that process, and then run: dwcp vm stop ${shellQuote(name)} --already-off`,
    cause,
  });
}
