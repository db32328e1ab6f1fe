/**
 * Derives the cluster's events from the commands that the log applies, so that an act and its record
 * are one entry. A command's note adds what the log cannot know: the time, who asked, and why.
 *
 * A start, a stop and a migration each take two commands. The first leaves the act open, and the
 * second tells its result. A repeated command adds nothing.
 */

import type { ClusterEvent, EventKind, EventNote } from '../../ports/events.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { OwnershipCommand, VmOwnership } from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { readEventNote, writeEventNote } from './event-codec.ts';
import { recordObservation } from './event-observations.ts';
import type { EventTable } from './event-table.ts';
import { isFailoverOperator } from './host-leases.ts';
import type { WantedVmStates } from './wanted.ts';

type Command<T> = Extract<OwnershipCommand, { readonly type: T }>;

const DOCUMENT_EVENT_KINDS: readonly EventKind[] = [
  'adoption',
  'definition',
  'drain',
  'restore',
  'setting',
];

const NOT_SEEN_RUNNING = 'it ended before it was seen running';

export interface RecordedState {
  readonly events: EventTable;
  readonly histories: { get(vm: string): VmHistory | null };
  readonly wantedVmStates: WantedVmStates;
  get(vm: string): VmOwnership | null;
}

export class EventRecorder {
  readonly #state: RecordedState;
  /** Only a VM that has an owner has an open act. */
  #openActByVm = new Map<string, EventNote>();

  constructor(state: RecordedState) {
    this.#state = state;
  }

  /** Call it after the log has accepted a command that leaves the VM's entry as it was. */
  onVmConfirmed(command: OwnershipCommand): void {
    if (command.type === 'register') this.#openStart(command);
  }

  /** Call it after `command` has changed the VM's entry, which was `before`. */
  onVmChanged(command: OwnershipCommand, before: VmOwnership | null): void {
    const { event: note = {} } = command;
    switch (command.type) {
      case 'register':
        return this.#openStart(command);
      case 'unregister':
        return this.#onUnregistered(command);
      case 'prepare':
        return this.#openMigration(command);
      case 'commit':
        return this.#close(command.vm, { atMs: note.atMs ?? 0, epoch: command.epoch + 1 });
      case 'abort':
        if (before?.migration?.migrationId !== command.migrationId) return;
        if (note.isSilent) return void this.#openActByVm.delete(command.vm);
        return this.#close(command.vm, {
          result: 'failed',
          ...outcomeIn(note),
          detail: note.detail ?? command.reason,
        });
      case 'claim':
        if (before?.epoch === command.epoch) this.#onClaimed(command, before.owner);
    }
  }

  /** The owner has the VM's process, so its start has succeeded. */
  onRan(vm: string): void {
    const kind = this.#openActByVm.get(vm)?.kind;
    if (kind === 'start' || kind === 'adoption') this.#close(vm, {});
  }

  /** Also for a VM without a definition, whose end the log does not keep otherwise. */
  onEnded({ vm, host, epoch, ending, bootId, event: note }: Command<'ended'>): void {
    if (note === undefined || ending === 'fenced') return;
    if (this.#state.histories.get(vm)?.lastEpoch !== epoch) return;
    const loggedEnd = this.#state.wantedVmStates.runEndByVm.get(vm);
    if (note.via === 'agent' && loggedEnd?.epoch === epoch && loggedEnd.ending === ending) return;
    const kind = note.kind === 'release' ? 'release' : 'stop';
    const stop = { ...note, kind, vm, host, epoch } as const;
    // An end without a process proves no run: the start may have been interrupted.
    if (bootId !== null || kind === 'release') this.onRan(vm);
    else if (this.#openActByVm.get(vm)?.kind === 'start')
      this.#close(vm, {
        result: 'failed',
        detail: (ending === 'hostDown' && note.reason) || NOT_SEEN_RUNNING,
      });
    const openAct = this.#openActByVm.get(vm);
    const earlier = openAct?.kind === 'stop' ? openAct : this.#lastEndOf(vm, epoch);
    // A stop is reported when it is asked for, and again, without its cause, when the process ends.
    if (earlier !== undefined && (note.via === 'agent' || hasSameCause(earlier, stop))) return;
    // A guest may ignore its power button, so only the end of the ownership proves the stop.
    const mayStillRun = kind === 'stop' && ending === 'stopped' && this.#state.get(vm) !== null;
    if (!mayStillRun) this.#add(stop);
    else if (openAct?.kind !== 'migration') this.#openActByVm.set(vm, stop);
  }

  /** For what changes no table. Under PBFT one host's word must not put a VM anywhere. */
  onReported({ host, event: note = {} }: Command<'report'>): void {
    const { kind, result = 'done', vm, migrationId } = note;
    if (kind === 'arrival') return this.#onArrived(host, note);
    if (recordObservation(this.#state.events, note, host)) return;
    if (result === 'done' && kind !== 'fencing' && kind !== 'agentStart') return;
    const events = this.#state.events.about(note);
    if (migrationId) {
      const isKnown = (act?: EventNote): boolean => act?.migrationId === migrationId;
      const known = events.findLast(isKnown);
      // Verification goes on after the commit, and only the source learns of a difference.
      if (known?.result === 'done' && known.from === host)
        this.#add({ ...known, result, atMs: note.atMs ?? 0, detail: note.detail ?? null });
      // Otherwise the migration's own commands tell its result, unless it never came to those.
      if (known !== undefined || isKnown(this.#openActByVm.get(vm ?? ''))) return;
    }
    const last = events.findLast((event) => event.kind === kind);
    const isRetry = result !== 'done' && !migrationId && last === events.at(-1);
    const isSame = last?.result === result && last.detail === (note.detail ?? null);
    if (!(isSame && (isRetry || last.atMs === note.atMs))) this.#add(note);
  }

  onDocumentChanged({ event: note }: Command<'put'>): void {
    if (note?.kind && DOCUMENT_EVENT_KINDS.includes(note.kind)) this.#add(note);
  }

  onHostRemoved({ host, event: note }: Command<'dismiss'>): void {
    this.#add({ ...note, kind: 'removal', vm: null, host });
  }

  /** Call it when a suspension of failover has begun. `note.host` is the host that leaves, if any. */
  onFailoverSuspended(note: EventNote = {}): void {
    this.#add({ ...note, kind: 'failoverSuspension', vm: null });
  }

  /** Give it the same `note.host` as the suspension that ends, so that it has its length. */
  onFailoverResumed(note: EventNote = {}): void {
    const subject = { vm: null, host: note.host ?? null };
    const suspension = this.#state.events
      .about(subject)
      .findLast(({ kind }) => kind === 'failoverSuspension');
    const beganAtMs = suspension?.atMs ?? 0;
    this.#add({ ...note, ...subject, kind: 'failoverResumption', beganAtMs });
  }

  /** Forgets the open acts, whose epochs a forced recovery has ended. */
  onForcedRecovery(note: EventNote): void {
    this.#openActByVm.clear();
    this.#state.events.skipIdsForRecovery();
    this.#add({ ...note, kind: 'recovery' });
  }

  write(writer: ByteWriter): void {
    writer.list([...this.#openActByVm], ([vm, act]) => writeEventNote(writer.name(vm), act));
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null): void {
    this.#openActByVm = new Map(reader?.list(() => [reader.name(), readEventNote(reader)]));
  }

  /** A registration without a kind only asks who the owner is. */
  #openStart({ vm, host, event: note }: Command<'register'>): void {
    if (note?.kind !== 'start' && note?.kind !== 'adoption') return;
    const { lastEpoch: epoch = 0, ranEpoch = 0 } = this.#state.histories.get(vm) ?? {};
    if (ranEpoch < epoch && !this.#openActByVm.has(vm))
      this.#openActByVm.set(vm, { ...note, vm, host, epoch });
  }

  #openMigration({ vm, from, to, epoch, migrationId, event: note }: Command<'prepare'>): void {
    this.onRan(vm);
    const facts = { vm, from, host: to, epoch, beganAtMs: note?.atMs ?? 0 };
    this.#openActByVm.set(vm, { migrationId, ...note, kind: 'migration', ...facts });
  }

  /** The source deletes its copy on this event, so only the migration's destination may cause it. */
  #onArrived(host: string, note: EventNote): void {
    const entry = this.#state.get(note.vm ?? '');
    if (entry?.owner !== host || entry.epoch !== note.epoch || entry.by.type !== 'migrated') return;
    const events = this.#state.events.about(note);
    if (!events.some(({ kind, epoch }) => kind === 'arrival' && epoch === entry.epoch))
      this.#add({ ...note, host });
  }

  #onUnregistered({ vm, host, epoch, event: note = {} }: Command<'unregister'>): void {
    const openAct = this.#openActByVm.get(vm);
    if (openAct?.kind === 'stop') return this.#close(vm, { atMs: note.atMs ?? 0 });
    this.#close(vm, { result: 'failed', detail: note.detail ?? NOT_SEEN_RUNNING });
    if (note.kind === 'stop' && this.#lastEndOf(vm, epoch) === undefined)
      this.#add({ ...note, vm, host, epoch });
  }

  #onClaimed({ vm, host, epoch, operator, event: note }: Command<'claim'>, from: string): void {
    const kind = isFailoverOperator(operator) ? 'failover' : 'claim';
    const claim = { ...note, kind, vm, host, from, epoch: epoch + 1 } as const;
    // The stop stays open, and the new owner finishes it.
    if (this.#state.wantedVmStates.runEndByVm.has(vm) && this.#openActByVm.get(vm)?.kind === 'stop')
      return this.#add({ ...claim, detail: 'it stays off, because it was being stopped' });
    const detail = 'another host took the VM over';
    this.#close(vm, { result: 'failed', atMs: note?.atMs ?? 0, detail });
    this.#add(claim);
  }

  #close(vm: string, outcome: EventNote): void {
    const act = this.#openActByVm.get(vm);
    this.#openActByVm.delete(vm);
    if (act !== undefined) this.#add({ ...act, ...outcome, atMs: outcome.atMs || act.atMs || 0 });
  }

  /** The adoption of a running domain logs both its definition and its run, but is one event. */
  #add(note: EventNote): void {
    const last = this.#state.events.about(note).at(-1);
    const isAdoptedAgain =
      note.kind === 'adoption' && last?.kind === 'adoption' && last.result === 'done';
    if (!isAdoptedAgain) this.#state.events.add(note);
  }

  #lastEndOf(vm: string, epoch: number): ClusterEvent | undefined {
    return this.#state.events
      .about({ vm })
      .findLast((event) => event.epoch === epoch && ['stop', 'release'].includes(event.kind));
  }
}

function outcomeIn({ atMs = 0, result }: EventNote): EventNote {
  return result === 'cancelled' ? { atMs, result } : { atMs };
}

/** An event has null where a note has nothing. */
function hasSameCause(a: EventNote, b: EventNote): boolean {
  return (['via', 'by', 'reason'] as const).every((key) => (a[key] ?? null) === (b[key] ?? null));
}
