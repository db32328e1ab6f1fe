/**
 * Recovers VMs and unfinished migrations from the data directory, before the node contacts any
 * peer. It resumes no VM, because only the cluster's replicated log can say whether this host still
 * owns it.
 */

import type { Guest, GuestReference } from '../../ports/hypervisor.ts';
import type { Storage, StoredRecord } from '../../ports/storage.ts';
import type {
  ArrivalRecord,
  FreezeRecord,
  GuestRecord,
  IncomingMigrationRecord,
  OutgoingMigrationRecord,
} from '../../protocols/migration/types.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps, tryCall } from '../../util/steps.ts';
import {
  decodeArrival,
  decodeFreezeRecord,
  decodeGuestRecord,
  decodeIncoming,
  decodeOutgoing,
  decodeQueuedMigration,
  type QueuedMigrationRecord,
} from '../migration/records.ts';
import type { VmEndReports } from './custody/end-reports.ts';
import { migratedAwayFault } from './custody/migrated-away.ts';
import { decodeOffRecords, type StoredOffRecord, storeOffRecord } from './custody/off-records.ts';
import type { FoundGuest, UnresponsiveGuest } from './messages.ts';
import { findGuest, findUsableArrivedGuest, type Hypervisors } from './search.ts';

export interface RecoveredNodeState {
  readonly guests: readonly RecoveredGuest[];
  readonly frozenMigrations: readonly {
    readonly record: FreezeRecord;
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
  readonly incoming: readonly { readonly record: IncomingMigrationRecord; readonly guest: Guest }[];
  readonly outgoing: readonly { readonly record: OutgoingMigrationRecord; readonly guest: Guest }[];
  /** Queued migrations that had not begun. */
  readonly waiting: readonly QueuedMigrationRecord[];
  /**
   * The VMs, by name, that certainly do not run here although the log may still name this host as
   * their owner, and those whose start was interrupted.
   */
  readonly off: ReadonlyMap<string, StoredOffRecord>;
  /** VMs whose processes did not respond, and so may be running. */
  readonly unresponsive: readonly UnresponsiveGuest[];
  /**
   * VMs that were started by an old dwcp release that had no replicated log, and so are not
   * registered in it yet.
   */
  readonly vmsPredatingLog: ReadonlySet<string>;
  readonly faults: readonly DwcpError[];
}

export interface RecoveredGuest extends Pick<GuestRecord, 'difference'> {
  readonly guest: Guest;
  readonly epoch: number;
}

export function recover(
  storage: Storage,
  hypervisors: Hypervisors,
  done: Completion<RecoveredNodeState>,
  ends?: VmEndReports,
): void {
  function* steps(): Steps<RecoveredNodeState> {
    return yield* new StartupVmRecovery(
      storage,
      hypervisors,
      yield* readRecords(storage),
      ends,
    ).run();
  }
  runStepsWithoutClock(steps(), done);
}

interface RestartRecoveryRecords {
  readonly frozenMigrations: readonly FreezeRecord[];
  readonly arrivals: readonly ArrivalRecord[];
  readonly guests: readonly ReturnType<typeof decodeGuestRecord>[];
  readonly guestsPredatingLog: readonly ReturnType<typeof decodeGuestRecord>[];
  readonly incoming: readonly IncomingMigrationRecord[];
  readonly outgoing: readonly OutgoingMigrationRecord[];
  readonly waiting: readonly QueuedMigrationRecord[];
  readonly off: ReadonlyMap<string, StoredOffRecord>;
}

function* readRecords(storage: Storage): Steps<RestartRecoveryRecords> {
  const list = (kind: string): Steps<readonly StoredRecord[]> =>
    call((done) => storage.list(`${kind}/`, done));
  return {
    frozenMigrations: (yield* list('fence')).map(decodeFreezeRecord),
    arrivals: (yield* list('arrival')).map(decodeArrival),
    guests: (yield* list('guest')).map(decodeGuestRecord),
    guestsPredatingLog: (yield* list('unlogged')).map(decodeGuestRecord),
    incoming: (yield* list('incoming')).map(decodeIncoming),
    outgoing: (yield* list('outgoing')).map(decodeOutgoing),
    waiting: (yield* list('waiting')).map(decodeQueuedMigration),
    off: decodeOffRecords(yield* list('off')),
  };
}

class StartupVmRecovery {
  readonly #storage: Storage;
  readonly #hypervisors: Hypervisors;
  readonly #records: RestartRecoveryRecords;
  readonly #freezeRecords: readonly FreezeRecord[];
  readonly #frozenGuestNames: ReadonlySet<string>;
  readonly #guests = new Map<string, RecoveredGuest>();
  readonly #fullyArrivedVms: RecoveredNodeState['arrivals'][number][] = [];
  readonly #incomingMigrations: RecoveredNodeState['incoming'][number][] = [];
  readonly #outgoingMigrations: RecoveredNodeState['outgoing'][number][] = [];
  readonly #offRecords: Map<string, StoredOffRecord>;
  readonly #endReports: VmEndReports | undefined;
  readonly #unresponsiveGuests: UnresponsiveGuest[] = [];
  readonly #faults: DwcpError[] = [];

  constructor(
    storage: Storage,
    hypervisors: Hypervisors,
    records: RestartRecoveryRecords,
    ends?: VmEndReports,
  ) {
    this.#endReports = ends;
    this.#storage = storage;
    this.#hypervisors = hypervisors;
    this.#records = records;
    this.#offRecords = new Map(records.off);
    this.#freezeRecords = records.frozenMigrations.filter(
      (freezeRecord) => !this.#isStale(freezeRecord),
    );
    this.#frozenGuestNames = new Set(
      this.#freezeRecords.map((freezeRecord) => freezeRecord.guestName),
    );
  }

  *run(): Steps<RecoveredNodeState> {
    const { frozenMigrations, guests, arrivals, incoming, outgoing } = this.#records;
    for (const freezeRecord of frozenMigrations)
      if (this.#isStale(freezeRecord))
        yield* this.#removeRecord(`fence/${freezeRecord.migrationId}`);
    for (const record of guests) yield* this.#recoverGuest(record);
    for (const record of arrivals) yield* this.#recoverArrivedVm(record);
    for (const record of incoming) yield* this.#recoverIncomingMigration(record);
    for (const record of outgoing) yield* this.#recoverOutgoingMigration(record);
    yield* this.#removeOrphans();
    return this.#buildRecoveredState();
  }

  *#recoverGuest(record: GuestRecord): Steps<void> {
    const { reference, ...facts } = record;
    const { epoch } = facts;
    const { name } = reference;
    const found = yield* tryCall<FoundGuest>((done) =>
      findGuest(this.#hypervisors, reference, done),
    );
    if (!found.ok) {
      const freezeRecord = this.#freezeRecords.find(({ guestName }) => guestName === name) ?? null;
      return this.#markUnresponsive({ type: 'guest', ...record, freezeRecord }, found.error);
    }
    if (found.value !== null) return void this.#guests.set(name, { guest: found.value, ...facts });
    // A frozen VM was in a migration of dwcp's, whose outcome the log knows.
    const isFrozen = this.#frozenGuestNames.has(name);
    const hypervisor = this.#hypervisors.get(reference.kind);
    const cause = isFrozen ? 'unknown' : hypervisor?.exitCauseOf(reference);
    const migratedAway = migratedAwayFault(reference, cause);
    this.#faults.push(migratedAway ?? processGoneError(reference));
    if (migratedAway !== null) {
      this.#endReports?.addStopWithoutProcess(name, epoch);
      return yield* this.#removeRecord(`guest/${name}`);
    }
    this.#endReports?.addUnwatched(name, epoch, cause);
    const offRecord = { epoch, isEnded: true };
    if (epoch >= (this.#offRecords.get(name)?.epoch ?? 0)) this.#offRecords.set(name, offRecord);
    yield* call((done) =>
      storeOffRecord(this.#storage, name, this.#offRecords.get(name) ?? offRecord, done),
    );
    // The record of a VM that was frozen for switchover is removed by its recovered migration.
    if (!isFrozen) yield* this.#removeRecord(`guest/${name}`);
  }

  #removeRecord(key: string): Steps<void> {
    return call((done) => this.#storage.remove(key, done));
  }

  #markUnresponsive(unresponsive: UnresponsiveGuest, error: DwcpError): void {
    this.#unresponsiveGuests.push(unresponsive);
    this.#faults.push(error);
  }

  /**
   * Looks for the process of a VM that a migration had fully delivered. The temporary record of its
   * arrival is removed if the same process already has a permanent record.
   */
  *#recoverArrivedVm(record: ArrivalRecord): Steps<void> {
    const { guestName, migrationId, reference } = record;
    const guestRecord = this.#records.guests.find((guest) => guest.reference.name === guestName);
    if (guestRecord !== undefined && isSameProcess(guestRecord.reference, reference)) {
      return yield* this.#removeRecord(`arrival/${migrationId}`);
    }
    const found = yield* tryCall<FoundGuest>((done) =>
      findUsableArrivedGuest(this.#hypervisors, record, done),
    );
    if (found.ok) this.#fullyArrivedVms.push({ record, guest: found.value });
    else this.#markUnresponsive({ type: 'arrival', reference, record }, found.error);
  }

  /**
   * Recovers a VM that a migration had only partly delivered. The record of that migration is
   * obsolete if the VM has since fully arrived or its process is gone.
   */
  *#recoverIncomingMigration(record: IncomingMigrationRecord): Steps<void> {
    const { reference, parameters } = record;
    const { guests, arrivals } = this.#records;
    const hasFullyArrived = [...guests, ...arrivals].some((whole) => {
      return isSameProcess(whole.reference, reference);
    });
    const key = `incoming/${parameters.migrationId}`;
    if (hasFullyArrived) return yield* this.#removeRecord(key);
    const found = yield* tryCall<FoundGuest>((done) =>
      findGuest(this.#hypervisors, reference, done),
    );
    // A partly received VM that does not respond loses its record, and is then killed as an
    // orphan.
    if (!found.ok) this.#faults.push(found.error);
    if (!found.ok || found.value === null) return yield* this.#removeRecord(key);
    this.#incomingMigrations.push({ record, guest: found.value });
  }

  /**
   * Recovers an outgoing migration that was in pre-copy. Its record is removed instead if the VM is
   * gone, or was already frozen for switchover (it has a `fence/` record).
   */
  *#recoverOutgoingMigration(record: OutgoingMigrationRecord): Steps<void> {
    const { reference, parameters } = record;
    const { guestName, migrationId } = parameters;
    const guest = this.#guests.get(guestName)?.guest ?? null;
    const isSameVmRunning = guest !== null && isSameProcess(guest.reference, reference);
    if (!isSameVmRunning || this.#frozenGuestNames.has(guestName)) {
      return yield* this.#removeRecord(`outgoing/${migrationId}`);
    }
    this.#outgoingMigrations.push({ record, guest });
  }

  *#removeOrphans(): Steps<void> {
    const socketPathsToKeep = new Set(
      [
        ...[...this.#records.guests, ...this.#records.arrivals, ...this.#freezeRecords],
        ...this.#incomingMigrations.map(({ record }) => record),
      ].map(({ reference }) => reference.socketPath),
    );
    for (const hypervisor of this.#hypervisors.values())
      yield* call((done) => hypervisor.removeOrphans(socketPathsToKeep, done));
  }

  /**
   * Whether the record of a VM frozen for switchover outlived its migration, as on a full disk. That
   * is certain once a newer process has the VM's name, or the same one was frozen in a later epoch.
   */
  #isStale({ guestName, reference, epoch }: FreezeRecord): boolean {
    const isLaterFreezeOfSameProcess = (other: FreezeRecord): boolean =>
      other.epoch > epoch && isSameProcess(other.reference, reference);
    if (this.#records.frozenMigrations.some(isLaterFreezeOfSameProcess)) return true;
    const guestRecord = this.#records.guests.find((guest) => guest.reference.name === guestName);
    return guestRecord !== undefined && !isSameProcess(guestRecord.reference, reference);
  }

  /**
   * The names of recovered VMs that were started by a release without the replicated log. A newer
   * process with the same name does not count.
   */
  #vmsPredatingLog(): readonly string[] {
    const names = this.#records.guestsPredatingLog.map(({ reference }) => reference);
    return names
      .filter((recordedReference) => {
        const found = this.#guests.get(recordedReference.name)?.guest.reference;
        return found !== undefined && isSameProcess(found, recordedReference);
      })
      .map(({ name }) => name);
  }

  #buildRecoveredState(): RecoveredNodeState {
    const unresponsiveNames = new Set(
      this.#unresponsiveGuests.map(({ reference }) => reference.name),
    );
    const isGuestStateKnown = ({ guestName }: FreezeRecord): boolean =>
      !unresponsiveNames.has(guestName);
    return {
      guests: [...this.#guests.values()],
      frozenMigrations: this.#freezeRecords.filter(isGuestStateKnown).map((record) => {
        return { record, guest: this.#guests.get(record.guestName)?.guest ?? null };
      }),
      arrivals: this.#fullyArrivedVms,
      incoming: this.#incomingMigrations,
      outgoing: this.#outgoingMigrations,
      waiting: this.#records.waiting,
      off: this.#offRecords,
      unresponsive: this.#unresponsiveGuests,
      vmsPredatingLog: new Set(this.#vmsPredatingLog()),
      faults: this.#faults,
    };
  }
}

function isSameProcess(one: GuestReference, other: GuestReference): boolean {
  return one.pid === other.pid && one.startTicks === other.startTicks;
}

function processGoneError({ name, pid }: GuestReference): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `the process of "${name}" (pid ${pid}) is gone`, {
    hint: 'The VM ended while its agent was down. "dwcp vm list --all" says whether it runs elsewhere, will be restarted, or waits for "dwcp vm start".',
  });
}
