/**
 * The hosts' leases, from data format 6 on. The log has no clock: a claim names the renewal that its
 * host has seen expire, and is refused if another came since. So the claim and the renewal race in
 * the log, and only one of them lets the VM run.
 */

import type { RenewCommand } from '../../ports/ownership/host-lease.ts';
import type {
  OwnershipOrigin,
  OwnershipRefusal,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import type { VmCommand } from './rules.ts';

export interface HostLease {
  /** Numbers the renewals of all hosts, so it never repeats. */
  readonly renewal: number;
  readonly sequence: number;
  readonly expiryMs: number;
  readonly epochByVm: ReadonlyMap<string, number>;
}

/** The `operator` of a failover's claim says whether the owner was powered off, or its lease expired. */
export function isFailoverOperator(operator: string): boolean {
  return operator === 'fencing' || operator === 'lease';
}

/** The host that this claim declared powered off. An expired lease says nothing of the host's other VMs. */
export function hostDeclaredOffBy(origin: OwnershipOrigin): string | null {
  return origin.type === 'claimed' && origin.operator !== 'lease' ? origin.from : null;
}

export class HostLeases {
  readonly #ownershipOf: (vm: string) => VmOwnership | null;
  #leaseByHost = new Map<string, HostLease>();
  #renewalCount = 0;

  constructor(ownershipOf: (vm: string) => VmOwnership | null) {
    this.#ownershipOf = ownershipOf;
  }

  get byHost(): ReadonlyMap<string, HostLease> {
    return this.#leaseByHost;
  }

  /** The lease of the VM's owner, if it lists the VM's present run. */
  covering(vm: string): HostLease | null {
    const entry = this.#ownershipOf(vm);
    const lease = entry && this.#leaseByHost.get(entry.owner);
    return lease && lease.epochByVm.get(vm) === entry.epoch ? lease : null;
  }

  covers(vm: string): boolean {
    return this.covering(vm) !== null;
  }

  vmsCoveredBy(lease: HostLease): readonly string[] {
    return [...lease.epochByVm.keys()].filter((vm) => this.covering(vm) === lease);
  }

  /** Returns null on success. A VM that the host no longer owns is left out. */
  renew({ host, sequence, expiryMs, vms }: RenewCommand): OwnershipRefusal | null {
    const lastSequence = this.#leaseByHost.get(host)?.sequence ?? 0;
    if (sequence <= lastSequence) return sequence === lastSequence ? null : 'otherRevision';
    const ownVms = vms.filter(({ vm }) => this.#ownershipOf(vm)?.owner === host);
    const epochByVm = new Map(ownVms.map(({ vm, epoch }) => [vm, epoch]));
    this.#renewalCount += 1;
    this.#leaseByHost.set(host, { renewal: this.#renewalCount, sequence, expiryMs, epochByVm });
    return null;
  }

  /** Null unless the command is a claim for an expired lease that does not cover the VM any more. */
  refusalOf(command: VmCommand): OwnershipRefusal | null {
    if (command.type !== 'claim' || command.expiredRenewal === undefined) return null;
    const isRepeated = this.#ownershipOf(command.vm)?.epoch !== command.epoch;
    const isLatest = this.covering(command.vm)?.renewal === command.expiredRenewal;
    return isRepeated || isLatest ? null : 'otherRevision';
  }

  /** The VMs of these hosts can no longer be claimed for an expired lease. */
  end(isEnded: (host: string) => boolean): void {
    for (const host of this.#leaseByHost.keys()) if (isEnded(host)) this.#leaseByHost.delete(host);
  }

  write(writer: ByteWriter): void {
    writer.number(this.#renewalCount).list([...this.#leaseByHost], ([host, lease]) => {
      writer.name(host).number(lease.renewal).number(lease.sequence).number(lease.expiryMs);
      writer.list([...lease.epochByVm], ([vm, epoch]) => writer.name(vm).number(epoch));
    });
  }

  /** `reader` is null for a snapshot of an earlier format. */
  read(reader: ByteReader | null): void {
    this.#renewalCount = reader?.number() ?? 0;
    this.#leaseByHost = new Map(reader?.list(() => [reader.name(), readLease(reader)]));
  }
}

function readLease(reader: ByteReader): HostLease {
  return {
    renewal: reader.number(),
    sequence: reader.number(),
    expiryMs: reader.number(),
    epochByVm: new Map(reader.list(() => [reader.name(), reader.number()])),
  };
}

export function writeRenewal(writer: ByteWriter, command: RenewCommand): ByteWriter {
  writer.name(command.host).number(command.bootCount).number(command.sequence);
  writer.number(command.expiryMs);
  return writer.list(command.vms, ({ vm, epoch }) => writer.name(vm).number(epoch));
}

export function readRenewal(reader: ByteReader): RenewCommand {
  return {
    type: 'renew',
    host: reader.name(),
    bootCount: reader.number(),
    sequence: reader.number(),
    expiryMs: reader.number(),
    vms: reader.list(() => ({ vm: reader.name(), epoch: reader.number() })),
  };
}
