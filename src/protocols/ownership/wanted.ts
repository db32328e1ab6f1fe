/**
 * The wanted state of each defined VM, apart from its owner. A VM that has started should run, until
 * an operator or its guest ends it. So the log keeps how the VM's last run ended, and what keeps
 * the next from starting. The table exists from data format 4 on.
 */

import type { VmHistory } from '../../ports/ownership/history.ts';
import type { OwnershipRefusal, VmOwnership } from '../../ports/ownership/types.ts';
import {
  RUN_ENDINGS,
  type RunEnd,
  type RunEnding,
  type RunStatusCommand,
  STOPPED_WITHOUT_PROCESS,
} from '../../ports/ownership/wanted.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import type { DataFormat } from './formats.ts';
import { isFailoverOperator } from './host-leases.ts';

export function isRunEndingKind(value: unknown): value is RunEnding {
  return RUN_ENDINGS.includes(value as RunEnding);
}

export function supersedesRunEnd(end: RunEnd, recordedEnd: RunEnd | null): boolean {
  if (recordedEnd === null) return true;
  return (
    (end.epoch - recordedEnd.epoch ||
      RUN_ENDINGS.indexOf(end.ending) - RUN_ENDINGS.indexOf(recordedEnd.ending)) > 0
  );
}

/** Whether the process that was asked to stop has since been released, or has migrated out of dwcp. */
export function disownsProcess(end: RunEnd, recordedEnd: RunEnd | null): boolean {
  const isSameStop = recordedEnd?.ending === 'stopped' && recordedEnd.epoch === end.epoch;
  return (
    isSameStop && recordedEnd.bootId !== null && end.ending === 'stopped' && end.bootId === null
  );
}

/** False if the VM has run since, or another host has taken it. A stop counts from any host. */
export function isRunEndCurrent(end: RunEnd, history: VmHistory | null): boolean {
  if (history === null || end.epoch > history.lastEpoch || hasRunSince(end, history.ranEpoch))
    return false;
  return end.ending === 'stopped' || end.host === history.lastOwner;
}

function hasRunSince({ epoch, ending }: RunEnd, ranEpoch: number): boolean {
  return ending === 'fenced' ? ranEpoch >= epoch : ranEpoch > epoch;
}

export class WantedVmStates {
  readonly #format: () => DataFormat;
  #runEndByVm = new Map<string, RunEnd>();
  #startObstacleByVm = new Map<string, string>();
  /** How the VMs that count as stopped only for their migration have really ended. */
  #suspendedEndByVm = new Map<string, RunEnd | null>();

  constructor(format: () => DataFormat) {
    this.#format = format;
  }

  /** The defined VMs that have ended, and have not run since. */
  get runEndByVm(): ReadonlyMap<string, RunEnd> {
    return this.#runEndByVm;
  }

  get startObstacleByVm(): ReadonlyMap<string, string> {
    return this.#startObstacleByVm;
  }

  /** Unless `trustsHosts`, only the VM's own host may speak of it. Returns null on success. */
  apply(
    command: RunStatusCommand,
    history: VmHistory | null,
    trustsHosts: boolean,
  ): OwnershipRefusal | null {
    const { vm, host } = command;
    const recordedEnd = this.#runEndByVm.get(vm) ?? null;
    if (!trustsHosts && host !== history?.lastOwner && host !== recordedEnd?.host)
      return 'otherOwner';
    if (command.type === 'waits') {
      this.#startObstacleByVm.set(vm, command.obstacle);
      return null;
    }
    if (!isRunEndCurrent(command, history)) return 'otherEpoch';
    const ends = this.#suspendedEndByVm.has(vm) ? this.#suspendedEndByVm : this.#runEndByVm;
    const earlier = ends.get(vm) ?? null;
    const isDisowned = this.#format().finishesStops && disownsProcess(command, earlier);
    if (!isDisowned && !supersedesRunEnd(command, earlier)) return null;
    const { epoch, ending, bootId } = command;
    ends.set(vm, { host, epoch, ending, bootId });
    this.#startObstacleByVm.delete(vm);
    return null;
  }

  recordRun(vm: string, ranEpoch: number): void {
    const end = this.#runEndByVm.get(vm);
    if (end === undefined || hasRunSince(end, ranEpoch)) this.forget(vm);
  }

  /** For a VM that has a new owner and stays stopped. */
  recordStop({ vm, owner: host, epoch }: VmOwnership): void {
    this.forget(vm);
    this.#runEndByVm.set(vm, { host, epoch, ...STOPPED_WITHOUT_PROCESS });
  }

  /** For a VM that is registered only to migrate. It counts as stopped until `resumeEnd`. */
  suspendEnd(entry: VmOwnership): void {
    const end = this.#runEndByVm.get(entry.vm) ?? null;
    this.recordStop(entry);
    this.#suspendedEndByVm.set(entry.vm, end);
  }

  /** For a VM that leaves the log. If its migration has failed, autostart applies to it as before. */
  resumeEnd({ vm, epoch }: VmOwnership): void {
    const end = this.#suspendedEndByVm.get(vm);
    if (end === undefined) return;
    this.forget(vm);
    if (end !== null) this.#runEndByVm.set(vm, { ...end, epoch });
  }

  /**
   * Takes the entry from before the claim. Whoever claims a VM decides whether it starts, but a
   * failover yields to a stop that came first.
   */
  recordClaim({ vm, epoch, by }: VmOwnership, operator: string): void {
    const end = this.#runEndByVm.get(vm);
    this.forget(vm);
    if (end?.ending !== 'stopped' || !isFailoverOperator(operator)) return;
    const hadYielded = this.#format().finishesStops && by.type === 'claimed';
    if (end.epoch === epoch || hadYielded) this.#runEndByVm.set(vm, end);
  }

  /** Earlier formats logged a release like the stop of a process. */
  disownStoppedProcesses(): void {
    for (const [vm, end] of this.#runEndByVm)
      if (end.ending === 'stopped') this.#runEndByVm.set(vm, { ...end, bootId: null });
  }

  forget(vm: string): void {
    this.#runEndByVm.delete(vm);
    this.#suspendedEndByVm.delete(vm);
    this.#startObstacleByVm.delete(vm);
  }

  write(writer: ByteWriter): void {
    writer.list([...this.#runEndByVm], ([vm, end]) => writeRunEnd(writer.name(vm), end));
    writer.list([...this.#startObstacleByVm], ([vm, obstacle]) => writer.name(vm).text(obstacle));
    if (!this.#format().movesStoppedVms) return;
    writer.list([...this.#suspendedEndByVm], ([vm, end]) => {
      writer.name(vm).list(end ? [end] : [], (each) => writeRunEnd(writer, each));
    });
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null, { movesStoppedVms }: DataFormat): void {
    this.#runEndByVm = new Map(reader?.list(() => [reader.name(), readRunEnd(reader)]));
    this.#startObstacleByVm = new Map(reader?.list(() => [reader.name(), reader.name()]));
    this.#suspendedEndByVm = new Map(
      movesStoppedVms
        ? reader?.list(() => [reader.name(), reader.list(() => readRunEnd(reader))[0] ?? null])
        : [],
    );
  }
}

export function writeRunEnd(
  writer: ByteWriter,
  { host, epoch, ending, bootId }: RunEnd,
): ByteWriter {
  return writer
    .name(host)
    .number(epoch)
    .byte(RUN_ENDINGS.indexOf(ending))
    .name(bootId ?? '');
}

export function readRunEnd(reader: ByteReader): RunEnd {
  return {
    host: reader.name(),
    epoch: reader.number(),
    ending: RUN_ENDINGS[reader.byte()] ?? reader.markMalformed('stopped'),
    bootId: reader.name() || null,
  };
}
