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
import { type Completion, DwcpError } from '../../util/errors.ts';
import { call, runPlainSteps, type Steps, tryCall } from '../../util/steps.ts';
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
import { type Found, findArrival, findGuest, type SilentGuest } from './search.ts';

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
  function* steps(): Steps<Recovery> {
    return yield* new RecoveryRun(storage, hypervisors, yield* readRecords(storage), ends).run();
  }
  runPlainSteps(steps(), done);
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

function* readRecords(storage: Storage): Steps<Records> {
  const list = (kind: string): Steps<readonly StoredRecord[]> =>
    call((done) => storage.list(`${kind}/`, done));
  return {
    fences: (yield* list('fence')).map(decodeFence),
    arrivals: (yield* list('arrival')).map(decodeArrival),
    guests: (yield* list('guest')).map(decodeGuest),
    unlogged: (yield* list('unlogged')).map(decodeGuest),
    incoming: (yield* list('incoming')).map(decodeIncoming),
    outgoing: (yield* list('outgoing')).map(decodeOutgoing),
    waiting: (yield* list('waiting')).map(decodeWaiting),
    off: decodeOffNotes(yield* list('off')),
  };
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

  *run(): Steps<Recovery> {
    const { fences, guests, arrivals, incoming, outgoing } = this.#records;
    for (const fence of fences)
      if (this.#isStale(fence)) yield* this.#forget(`fence/${fence.migrationId}`);
    for (const record of guests) yield* this.#adopt(record);
    for (const record of arrivals) yield* this.#findArrival(record);
    for (const record of incoming) yield* this.#findIncoming(record);
    for (const record of outgoing) yield* this.#findOutgoing(record);
    yield* this.#removeOrphans();
    return this.#found();
  }

  *#adopt({ reference, epoch }: Records['guests'][number]): Steps<void> {
    const { name } = reference;
    const found = yield* tryCall<Found>((done) => findGuest(this.#hypervisors, reference, done));
    if (!found.ok) {
      const fence = this.#fences.find(({ guestName }) => guestName === name) ?? null;
      return this.#isSilent({ type: 'guest', reference, epoch, fence }, found.error);
    }
    if (found.value !== null) return void this.#guests.set(name, { guest: found.value, epoch });
    this.#faults.push(processGone(reference));
    this.#ends?.add(name, epoch, 'hostDown');
    const note = { epoch, isEnded: true };
    if (epoch >= (this.#off.get(name)?.epoch ?? 0)) this.#off.set(name, note);
    yield* call((done) => keepOffNote(this.#storage, name, this.#off.get(name) ?? note, done));
    // The record of a VM that was frozen for switchover is removed by its recovered migration.
    if (!this.#fenced.has(name)) yield* this.#forget(`guest/${name}`);
  }

  #forget(key: string): Steps<void> {
    return call((done) => this.#storage.remove(key, done));
  }

  #isSilent(silent: SilentGuest, error: DwcpError): void {
    this.#silent.push(silent);
    this.#faults.push(error);
  }

  /**
   * Looks for the process of a VM that a migration had fully delivered. The temporary record of its
   * arrival is removed if the same process already has a permanent record.
   */
  *#findArrival(record: ArrivalRecord): Steps<void> {
    const { guestName, migrationId, reference } = record;
    const own = this.#records.guests.find((guest) => guest.reference.name === guestName);
    if (own !== undefined && isSameProcess(own.reference, reference)) {
      return yield* this.#forget(`arrival/${migrationId}`);
    }
    const found = yield* tryCall<Found>((done) => findArrival(this.#hypervisors, record, done));
    if (found.ok) this.#arrivals.push({ record, guest: found.value });
    else this.#isSilent({ type: 'arrival', reference, record }, found.error);
  }

  /**
   * Recovers a VM that a migration had only partly delivered. The record of that migration is
   * obsolete if the VM has since fully arrived or its process is gone.
   */
  *#findIncoming(record: IncomingRecord): Steps<void> {
    const { reference, terms } = record;
    const { guests, arrivals } = this.#records;
    const isWhole = [...guests, ...arrivals].some((whole) => {
      return isSameProcess(whole.reference, reference);
    });
    const key = `incoming/${terms.migrationId}`;
    if (isWhole) return yield* this.#forget(key);
    const found = yield* tryCall<Found>((done) => findGuest(this.#hypervisors, reference, done));
    // A partly received VM that does not respond loses its record, and is then killed as an
    // orphan.
    if (!found.ok) this.#faults.push(found.error);
    if (!found.ok || found.value === null) return yield* this.#forget(key);
    this.#incoming.push({ record, guest: found.value });
  }

  /**
   * Recovers an outgoing migration that was in pre-copy. Its record is removed instead if the VM is
   * gone, or was already frozen for switchover (it has a `fence/` record).
   */
  *#findOutgoing(record: OutgoingRecord): Steps<void> {
    const { reference, terms } = record;
    const { guestName, migrationId } = terms;
    const guest = this.#guests.get(guestName)?.guest ?? null;
    const isHere = guest !== null && isSameProcess(guest.reference, reference);
    if (!isHere || this.#fenced.has(guestName)) {
      return yield* this.#forget(`outgoing/${migrationId}`);
    }
    this.#outgoing.push({ record, guest });
  }

  *#removeOrphans(): Steps<void> {
    const keep = new Set(
      [
        ...[...this.#records.guests, ...this.#records.arrivals, ...this.#fences],
        ...this.#incoming.map(({ record }) => record),
      ].map(({ reference }) => reference.socketPath),
    );
    for (const hypervisor of this.#hypervisors.values())
      yield* call((done) => hypervisor.removeOrphans(keep, done));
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
