/**
 * The adoption of a guest. The log registers the guest before its process starts, so nothing starts without a majority.
 * A failed start is unregistered again.
 */

import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { OwnershipAnswer } from '../../protocols/ownership/types.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { shellWord } from '../../util/input/name.ts';
import type { ActorRef } from '../host/system.ts';
import { mayRun } from '../migration/admission.ts';
import type { NodeMessage } from './messages.ts';
import type { NodeView } from './view.ts';

/** An election takes under a second, but links may need several seconds to come up. */
const REGISTER_PATIENCE_MS = 10_000;

export interface AdoptionParts {
  readonly host: string;
  readonly ownership: Ownership;
  readonly node: ActorRef<NodeMessage>;
  readonly view: NodeView;
}

export class Adoption {
  readonly #parts: AdoptionParts;
  /** Names with an adoption in progress. A second adoption could undo the first adoption's registration. */
  readonly #names = new Set<string>();

  constructor(parts: AdoptionParts) {
    this.#parts = parts;
  }

  /** `open` finds or starts the guest; completes with its name once it is managed here. */
  adopt(name: string, open: (done: Completion<Guest>) => void, done: Completion<string>): void {
    const { host, ownership, view } = this.#parts;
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
    ownership.propose({ type: 'register', vm: name, host }, REGISTER_PATIENCE_MS, (answered) => {
      const epoch = epochOf(name, host, answered);
      if (!epoch.ok) return end(epoch);
      open((opened) => {
        if (!opened.ok) return this.#unregister(name, epoch.value, opened.error, end);
        this.#manage(opened.value, epoch.value, end);
      });
    });
  }

  /** Frees the name of a VM that this host owns and does not run, so that another host may start the VM. */
  giveUp(vm: string, done: Completion<unknown>): void {
    const { host, ownership, view } = this.#parts;
    const logged = ownership.get(vm);
    const mayBeHere = this.#names.has(vm) || view.guests.has(vm) || view.silent.has(vm);
    if (logged === null) return done(succeeded(null));
    if (mayBeHere || logged.by.type === 'migrated') {
      return done(failed(guestState(`"${vm}" may run on "${host}" already`)));
    }
    // Until the log answers, a guest that started here would lose its entry.
    this.#names.add(vm);
    ownership.propose({ type: 'unregister', vm, host, epoch: logged.epoch }, null, (answered) => {
      this.#names.delete(vm);
      done(answered);
    });
  }

  #manage(guest: Guest, epoch: number, done: Completion<string>): void {
    const { name } = guest.reference;
    const noted: Completion<string> = (outcome) => {
      if (outcome.ok) return done(outcome);
      this.#unregister(name, epoch, outcome.error, done);
    };
    if (this.#parts.node.tell({ type: 'adopt', guest, epoch, done: noted }) === 'accepted') return;
    guest.detach();
    noted(failed(new DwcpError('ERR_DWCP_CLOSED', 'the node does not take a guest now')));
  }

  /** The proposal has no time-out, because the name of a guest that never ran must not stay taken. */
  #unregister(vm: string, epoch: number, error: DwcpError, done: Completion<string>): void {
    const { host, ownership } = this.#parts;
    ownership.propose({ type: 'unregister', vm, host, epoch }, null, () => {});
    done(failed(error));
  }
}

function epochOf(name: string, host: string, answered: Outcome<OwnershipAnswer>): Outcome<number> {
  if (!answered.ok) return answered;
  const { value } = answered;
  if (value.ok && value.vm !== null) {
    const { by, migration, epoch } = value.vm;
    // A migrated VM is settled by its session, so a new guest must not take its entry.
    const isFresh = by.type !== 'migrated' && migration === null;
    if (isFresh) return succeeded(epoch);
    return failed(guestState(`"${name}" came to this host by a migration`));
  }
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
