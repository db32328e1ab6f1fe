/**
 * The wanted state of each defined VM, apart from its owner. A VM that has started should run, until
 * an operator or its guest ends it. So the log keeps how the VM's last run ended, and what keeps
 * the next from starting. The table exists from data format 4 on.
 */

import type { VmHistory } from '../../ports/ownership/history.ts';
import type { OwnershipRefusal } from '../../ports/ownership/types.ts';
import {
  ENDINGS,
  type Ending,
  type RunEnd,
  type WantedCommand,
} from '../../ports/ownership/wanted.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';

export function isEnding(value: unknown): value is Ending {
  return ENDINGS.includes(value as Ending);
}

export function supersedes(end: RunEnd, recordedEnd: RunEnd | null): boolean {
  if (recordedEnd === null) return true;
  return (
    (end.epoch - recordedEnd.epoch ||
      ENDINGS.indexOf(end.ending) - ENDINGS.indexOf(recordedEnd.ending)) > 0
  );
}

/** False if the VM has run since, or another host has taken it. A stop counts from any host. */
export function isCurrent(end: RunEnd, history: VmHistory | null): boolean {
  if (history === null || end.epoch > history.lastEpoch || hasRunSince(end, history.ranEpoch))
    return false;
  return end.ending === 'stopped' || end.host === history.lastOwner;
}

function hasRunSince({ epoch, ending }: RunEnd, ranEpoch: number): boolean {
  return ending === 'fenced' ? ranEpoch >= epoch : ranEpoch > epoch;
}

export class WantedStates {
  #ends = new Map<string, RunEnd>();
  #obstacles = new Map<string, string>();

  /** The defined VMs that have ended, and have not run since. */
  get ends(): ReadonlyMap<string, RunEnd> {
    return this.#ends;
  }

  get obstacles(): ReadonlyMap<string, string> {
    return this.#obstacles;
  }

  /** Unless `trustsHosts`, only the VM's own host may speak of it. Returns null on success. */
  apply(
    command: WantedCommand,
    history: VmHistory | null,
    trustsHosts: boolean,
  ): OwnershipRefusal | null {
    const { vm, host } = command;
    const recordedEnd = this.#ends.get(vm) ?? null;
    if (!trustsHosts && host !== history?.lastOwner && host !== recordedEnd?.host)
      return 'otherOwner';
    if (command.type === 'waits') {
      this.#obstacles.set(vm, command.obstacle);
      return null;
    }
    if (!isCurrent(command, history)) return 'otherEpoch';
    if (!supersedes(command, recordedEnd)) return null;
    const { epoch, ending, bootId } = command;
    this.#ends.set(vm, { host, epoch, ending, bootId });
    this.#obstacles.delete(vm);
    return null;
  }

  recordRun(vm: string, ranEpoch: number): void {
    const end = this.#ends.get(vm);
    if (end === undefined || hasRunSince(end, ranEpoch)) this.forget(vm);
  }

  /** Whoever claims a VM decides whether it starts, but a failover yields to a stop that came first. */
  recordClaim(vm: string, epoch: number, operator: string): void {
    const end = this.#ends.get(vm);
    this.forget(vm);
    const isStopped = end?.ending === 'stopped' && end.epoch === epoch - 1;
    if (isStopped && operator === 'fencing') this.#ends.set(vm, end);
  }

  forget(vm: string): void {
    this.#ends.delete(vm);
    this.#obstacles.delete(vm);
  }

  write(writer: ByteWriter): void {
    writer.list([...this.#ends], ([vm, end]) => writeEnd(writer.name(vm), end));
    writer.list([...this.#obstacles], ([vm, obstacle]) => writer.name(vm).text(obstacle));
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null): void {
    this.#ends = new Map(reader?.list(() => [reader.name(), readEnd(reader)]));
    this.#obstacles = new Map(reader?.list(() => [reader.name(), reader.name()]));
  }
}

export function writeEnd(writer: ByteWriter, { host, epoch, ending, bootId }: RunEnd): ByteWriter {
  return writer
    .name(host)
    .number(epoch)
    .byte(ENDINGS.indexOf(ending))
    .name(bootId ?? '');
}

export function readEnd(reader: ByteReader): RunEnd {
  return {
    host: reader.name(),
    epoch: reader.number(),
    ending: ENDINGS[reader.byte()] ?? reader.markDamaged('stopped'),
    bootId: reader.name() || null,
  };
}
