/**
 * Recovers VMs and unfinished migrations from the data directory, before the node contacts any
 * peer. It resumes no VM, because only the cluster's replicated log can say whether this host still
 * owns it.
 */

import type { Guest, GuestKind, GuestReference, Hypervisor } from '../../ports/hypervisor.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type {
  ArrivalRecord,
  FenceRecord,
  IncomingRecord,
  OutgoingRecord,
} from '../../protocols/migration/types.ts';
import type { OffNote } from '../../protocols/ownership/custody.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { inTurn } from '../../util/in-turn.ts';
import {
  decodeArrival,
  decodeFence,
  decodeGuest,
  decodeIncoming,
  decodeOutgoing,
  decodeWaiting,
  type WaitingRecord,
} from '../migration/records.ts';
import type { EndReports } from './custody/end-reports.ts';
import { decodeOffNotes, keepOffNote } from './custody/off-notes.ts';
import { findArrival, findGuest, type SilentGuest } from './search.ts';

export interface Recovery {
  readonly guests: readonly RecoveredGuest[];
  readonly fences: readonly {
    readonly record: FenceRecord;
    readonly guest: Guest | null;
  }[];
  /**
   * VMs that a migration had fully delivered, but whose permanent record was not yet stored when
   * the agent stopped. `guest` is null if the VM's process is gone.
   */
  readonly arrivals: readonly { readonly record: ArrivalRecord; readonly guest: Guest | null }[];
  /**
   * Incoming and outgoing migrations that were in pre-copy, and whose VM processes are still alive.
   */
  readonly incoming: readonly { readonly record: IncomingRecord; readonly guest: Guest }[];
  readonly outgoing: readonly { readonly record: OutgoingRecord; readonly guest: Guest }[];
  /** Queued migrations that had not begun. */
  readonly waiting: readonly WaitingRecord[];
  /**
   * The VMs, by name, that certainly do not run here although the log may still name this host as
   * their owner.
   */
  readonly off: ReadonlyMap<string, OffNote>;
  /** VMs whose processes did not respond, and so may be running. */
  readonly silent: readonly SilentGuest[];
  /**
   * VMs that were started by an old dwcp release that had no replicated log, and so are not
   * registered in it yet.
   */
  readonly unlogged: ReadonlySet<string>;
  readonly faults: readonly DwcpError[];
}

export interface RecoveredGuest {
  readonly guest: Guest;
  readonly epoch: number;
}

export type Hypervisors = ReadonlyMap<GuestKind, Hypervisor>;

export function recover(
  storage: Storage,
  hypervisors: Hypervisors,
  done: Completion<Recovery>,
  ends?: EndReports,
): void {
  const list = (kind: string, listed: Completion<readonly StoredRecord[]>): void =>
    storage.list(`${kind}/`, listed);
  const kinds = ['fence', 'arrival', 'guest', 'unlogged', 'incoming', 'outgoing', 'waiting', 'off'];
  inTurn(kinds, list, (lists) => {
    const records = lists.ok ? decodeRecords(lists.value) : lists;
    if (!records.ok) return done(records);
    new RecoveryRun(storage, hypervisors, records.value, ends).run(done);
  });
}

interface Records {
  readonly fences: readonly FenceRecord[];
  readonly arrivals: readonly ArrivalRecord[];
  readonly guests: readonly ReturnType<typeof decodeGuest>[];
  readonly unlogged: readonly ReturnType<typeof decodeGuest>[];
  readonly incoming: readonly IncomingRecord[];
  readonly outgoing: readonly OutgoingRecord[];
  readonly waiting: readonly WaitingRecord[];
  readonly off: ReadonlyMap<string, OffNote>;
}

function decodeRecords(lists: readonly (readonly StoredRecord[])[]): Outcome<Records> {
  const [fences = [], arrivals = [], guests = [], unlogged = [], ...moves] = lists;
  const [incoming = [], outgoing = [], waiting = [], off = []] = moves;
  try {
    return succeeded({
      fences: fences.map(decodeFence),
      arrivals: arrivals.map(decodeArrival),
      guests: guests.map(decodeGuest),
      unlogged: unlogged.map(decodeGuest),
      incoming: incoming.map(decodeIncoming),
      outgoing: outgoing.map(decodeOutgoing),
      waiting: waiting.map(decodeWaiting),
      off: decodeOffNotes(off),
    });
  } catch (error) {
    if (error instanceof DwcpError) return failed(error);
    throw error;
  }
}

class RecoveryRun {
  readonly #storage: Storage;
  readonly #hypervisors: Hypervisors;
  readonly #records: Records;
  readonly #fences: readonly FenceRecord[];
  readonly #fenced: ReadonlySet<string>;
  readonly #guests = new Map<string, RecoveredGuest>();
  readonly #arrivals: Recovery['arrivals'][number][] = [];
  readonly #incoming: Recovery['incoming'][number][] = [];
  readonly #outgoing: Recovery['outgoing'][number][] = [];
  readonly #off: Map<string, OffNote>;
  readonly #ends: EndReports | undefined;
  readonly #silent: SilentGuest[] = [];
  readonly #faults: DwcpError[] = [];

  constructor(storage: Storage, hypervisors: Hypervisors, records: Records, ends?: EndReports) {
    this.#ends = ends;
    this.#storage = storage;
    this.#hypervisors = hypervisors;
    this.#records = records;
    this.#off = new Map(records.off);
    this.#fences = records.fences.filter((fence) => !this.#isStale(fence));
    this.#fenced = new Set(this.#fences.map((fence) => fence.guestName));
  }

  run(done: Completion<Recovery>): void {
    const { guests, arrivals, incoming, outgoing } = this.#records;
    const stale = this.#records.fences.filter((fence) => this.#isStale(fence));
    const forget = ({ migrationId }: FenceRecord, one: Completion<void>): void =>
      this.#storage.remove(`fence/${migrationId}`, one);
    const steps = [
      (next: Completion<unknown>) => inTurn(stale, forget, next),
      (next: Completion<unknown>) =>
        inTurn(guests, (record, one) => this.#adopt(record, one), next),
      (next: Completion<unknown>) =>
        inTurn(arrivals, (record, one) => this.#find(record, one), next),
      (next: Completion<unknown>) =>
        inTurn(incoming, (record, one) => this.#findHalf(record, one), next),
      (next: Completion<unknown>) =>
        inTurn(outgoing, (record, one) => this.#findRounds(record, one), next),
      (next: Completion<unknown>) => this.#removeOrphans(next),
    ];
    inTurn(
      steps,
      (step, next: Completion<unknown>) => step(next),
      (ran) => {
        done(ran.ok ? succeeded(this.#found()) : ran);
      },
    );
  }

  #adopt({ reference, epoch }: Records['guests'][number], done: Completion<void>): void {
    const { name } = reference;
    findGuest(this.#hypervisors, reference, (found) => {
      if (!found.ok) {
        const fence = this.#fences.find(({ guestName }) => guestName === name) ?? null;
        this.#isSilent({ type: 'guest', reference, epoch, fence }, found.error);
        return done(succeeded(undefined));
      }
      if (found.value !== null) {
        this.#guests.set(name, { guest: found.value, epoch });
        return done(succeeded(undefined));
      }
      this.#faults.push(processGone(reference));
      this.#ends?.add(name, epoch, 'hostDown');
      const note = { epoch, isEnded: true };
      if (epoch >= (this.#off.get(name)?.epoch ?? 0)) this.#off.set(name, note);
      keepOffNote(this.#storage, name, this.#off.get(name) ?? note, (kept) => {
        // Remove the dead VM's record, unless the VM was frozen for a migration's switchover. In
        // that case the recovered migration session removes the record.
        if (kept.ok && !this.#fenced.has(name)) this.#storage.remove(`guest/${name}`, done);
        else done(kept);
      });
    });
  }

  #isSilent(silent: SilentGuest, error: DwcpError): void {
    this.#silent.push(silent);
    this.#faults.push(error);
  }

  /**
   * Looks for the process of a VM that a migration had fully delivered. The temporary record of its
   * arrival is removed if the same process already has a permanent record.
   */
  #find(record: ArrivalRecord, done: Completion<void>): void {
    const { guestName, migrationId, reference } = record;
    const own = this.#records.guests.find((guest) => guest.reference.name === guestName);
    if (own !== undefined && isSameProcess(own.reference, reference)) {
      return this.#storage.remove(`arrival/${migrationId}`, done);
    }
    findArrival(this.#hypervisors, record, (found) => {
      if (found.ok) this.#arrivals.push({ record, guest: found.value });
      else this.#isSilent({ type: 'arrival', reference, record }, found.error);
      done(succeeded(undefined));
    });
  }

  /**
   * Recovers a VM that a migration had only partly delivered. The record of that migration is
   * obsolete if the VM has since fully arrived or its process is gone.
   */
  #findHalf(record: IncomingRecord, done: Completion<void>): void {
    const { reference, terms } = record;
    const { guests, arrivals } = this.#records;
    const isWhole = [...guests, ...arrivals].some((whole) => {
      return isSameProcess(whole.reference, reference);
    });
    const forget = (): void => this.#storage.remove(`incoming/${terms.migrationId}`, done);
    if (isWhole) return forget();
    findGuest(this.#hypervisors, reference, (found) => {
      // A partly received VM that does not respond loses its record, and is then killed as an
      // orphan.
      if (!found.ok) this.#faults.push(found.error);
      if (!found.ok || found.value === null) return forget();
      this.#incoming.push({ record, guest: found.value });
      done(succeeded(undefined));
    });
  }

  /**
   * Recovers an outgoing migration that was in pre-copy. Its record is removed instead if the VM is
   * gone, or was already frozen for switchover (it has a `fence/` record).
   */
  #findRounds(record: OutgoingRecord, done: Completion<void>): void {
    const { reference, terms } = record;
    const { guestName, migrationId } = terms;
    const guest = this.#guests.get(guestName)?.guest ?? null;
    const isHere = guest !== null && isSameProcess(guest.reference, reference);
    if (!isHere || this.#fenced.has(guestName)) {
      return this.#storage.remove(`outgoing/${migrationId}`, done);
    }
    this.#outgoing.push({ record, guest });
    done(succeeded(undefined));
  }

  #removeOrphans(done: Completion<unknown>): void {
    const keep = new Set(
      [
        ...[...this.#records.guests, ...this.#records.arrivals, ...this.#fences],
        ...this.#incoming.map(({ record }) => record),
      ].map(({ reference }) => reference.socketPath),
    );
    inTurn(
      this.#hypervisors.values(),
      (hypervisor, next: Completion<readonly string[]>) => hypervisor.removeOrphans(keep, next),
      done,
    );
  }

  /**
   * Whether the record of a VM frozen for switchover outlived its migration, as on a full disk. That
   * is certain once a newer process has the VM's name, or the same one was frozen in a later epoch.
   */
  #isStale({ guestName, reference, epoch }: FenceRecord): boolean {
    const isLater = (other: FenceRecord): boolean =>
      other.epoch > epoch && isSameProcess(other.reference, reference);
    if (this.#records.fences.some(isLater)) return true;
    const own = this.#records.guests.find((guest) => guest.reference.name === guestName);
    return own !== undefined && !isSameProcess(own.reference, reference);
  }

  /**
   * The names of recovered VMs that were started by a release without the replicated log. A newer
   * process with the same name does not count.
   */
  #unlogged(): readonly string[] {
    const names = this.#records.unlogged.map(({ reference }) => reference);
    return names
      .filter((noted) => {
        const found = this.#guests.get(noted.name)?.guest.reference;
        return found !== undefined && isSameProcess(found, noted);
      })
      .map(({ name }) => name);
  }

  #found(): Recovery {
    const waiting = new Set(this.#silent.map(({ reference }) => reference.name));
    const isSettled = ({ guestName }: FenceRecord): boolean => !waiting.has(guestName);
    return {
      guests: [...this.#guests.values()],
      fences: this.#fences.filter(isSettled).map((record) => {
        return { record, guest: this.#guests.get(record.guestName)?.guest ?? null };
      }),
      arrivals: this.#arrivals,
      incoming: this.#incoming,
      outgoing: this.#outgoing,
      waiting: this.#records.waiting,
      off: this.#off,
      silent: this.#silent,
      unlogged: new Set(this.#unlogged()),
      faults: this.#faults,
    };
  }
}

function isSameProcess(one: GuestReference, other: GuestReference): boolean {
  return one.pid === other.pid && one.startTicks === other.startTicks;
}

function processGone({ name, pid }: GuestReference): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the process of "${name}" (pid ${pid}) is gone`, {
    hint: 'The VM ended while its agent was down. Check with "dwcp status" that no other host runs it, then start it again.',
  });
}
