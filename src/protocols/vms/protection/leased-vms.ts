/** Which processes of this host are under its lease. One stays for as long as the log may cover it. */

import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { HostKnowledge } from '../procedure.ts';
import { LeasedVm } from './leased-vm.ts';

export interface CoverageKnowledge
  extends Pick<HostKnowledge, 'self' | 'log' | 'group' | 'isProtected' | 'isShuttingDown'> {
  /** The processes that this agent manages. */
  readonly localVms: () => readonly LocalVm[];
}

export interface LocalVm {
  readonly reference: GuestReference;
  readonly epoch: number;
}

export class LeasedVms {
  readonly #knowledge: CoverageKnowledge;
  readonly #onChanged: () => void;
  readonly #vms = new Map<string, LeasedVm>();
  #isReleasing = false;

  constructor(knowledge: CoverageKnowledge, onChanged: () => void) {
    this.#knowledge = knowledge;
    this.#onChanged = onChanged;
  }

  get all(): readonly LeasedVm[] {
    return [...this.#vms.values()];
  }

  get(name: string): LeasedVm | undefined {
    return this.#vms.get(name);
  }

  /** From now on no VM is wanted. */
  release(): void {
    this.#isReleasing = true;
  }

  add(vm: LeasedVm): void {
    this.#vms.set(vm.name, vm);
    this.#onChanged();
  }

  /** The guard kills the VM if it has frozen it. */
  remove(vm: LeasedVm): void {
    this.#vms.delete(vm.name);
    this.#onChanged();
  }

  /** Without a leader a new VM waits, because its first renewal could only get it parked. */
  update(): void {
    const { group, log, self } = this.#knowledge;
    const wantedVms = this.wantedVms();
    for (const vm of this.#vms.values()) {
      const entry = log().get(vm.name);
      if (entry?.owner === self) vm.epoch ??= entry.epoch;
      const isNeeded = vm.phases.is('new') ? isAmong(vm, wantedVms) : this.owns(vm);
      if (isNeeded || vm.phases.is('leaving')) continue;
      // After a takeover the VM stays held until the node has killed it.
      const isUnknownToGuard = vm.phases.is('new') && !vm.isGuarded;
      if (!isUnknownToGuard && (this.owns(vm) || this.#hasMigratedAway(vm))) this.leave(vm);
      else this.remove(vm);
    }
    if (group().leader === null) return;
    for (const [name, { reference, epoch }] of wantedVms)
      if (!this.#vms.has(name)) this.add(new LeasedVm(reference, epoch));
  }

  wantedVms(): ReadonlyMap<string, LocalVm> {
    const { localVms, isProtected, isShuttingDown, log, self } = this.#knowledge;
    // The last hosts of a cluster that shuts down lose their quorum before their guests are done.
    if (this.#isReleasing || isShuttingDown() || log().suspension.isActive) return new Map();
    const vms = [...this.#vmsWithPendingWrites(), ...localVms()].filter(
      ({ reference: { name }, epoch }) => {
        const entry = log().get(name);
        return entry?.owner === self && entry.epoch === epoch && isProtected(name);
      },
    );
    return new Map(vms.map((vm) => [vm.reference.name, vm]));
  }

  /** Also one whose process has ended. Only a renewal that lists it lets those writes land. */
  #vmsWithPendingWrites(): readonly LocalVm[] {
    return this.all.flatMap(({ reference, epoch, phases, mayHavePendingWrites }) =>
      mayHavePendingWrites && epoch !== null && !phases.is('leaving') ? { reference, epoch } : [],
    );
  }

  owns({ name, epoch }: LeasedVm): boolean {
    const entry = this.#knowledge.log().get(name);
    return entry?.owner === this.#knowledge.self && entry.epoch === epoch;
  }

  /** If so, the migration decides what becomes of the process. */
  #hasMigratedAway({ name, epoch }: LeasedVm): boolean {
    const entry = this.#knowledge.log().get(name);
    const isNextEpoch = epoch === null || entry?.epoch === epoch + 1;
    return isNextEpoch && entry?.by.type === 'migrated' && entry.by.from === this.#knowledge.self;
  }

  leave(vm: LeasedVm): void {
    vm.leave();
    this.#onChanged();
  }
}

export function isAmong(vm: LeasedVm, vms: ReadonlyMap<string, LocalVm>): boolean {
  const other = vms.get(vm.name);
  return other !== undefined && vm.isProcess(other.reference) && other.epoch === vm.epoch;
}
