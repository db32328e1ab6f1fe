/**
 * Testimonies: what must be in the log before a VM leaves its owner, where hosts do not trust each other. A commit needs
 * the source's fence. A claim needs more voters than may lie. A host has one testimony a VM, which bounds the table.
 */
import { weakQuorumOf } from '../consensus/quorum.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { readTestimony, writeTestimony } from './era-codec.ts';
import type { HostTable } from './hosts.ts';
import type { VmCommand } from './rules.ts';
import type { OwnershipRefusal, Testimony, VmOwnership } from './types.ts';

export class Testimonies {
  readonly #hosts: HostTable;
  /** In the order of the log. */
  #all: readonly Testimony[] = [];

  constructor(hosts: HostTable) {
    this.#hosts = hosts;
  }

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  /** Null when the testimony is noted. */
  apply(testimony: Testimony, state: VmOwnership | null): OwnershipRefusal | null {
    const { type, vm, epoch, host, inFavourOf } = testimony;
    if (state === null) return 'unknownVm';
    if (state.epoch !== epoch) return 'otherEpoch';
    if (type === 'fence') {
      if (state.owner !== host) return 'otherOwner';
      if (state.migration?.migrationId !== inFavourOf) return 'otherMigration';
    } else {
      if (!this.#hosts.voters().includes(host)) return 'otherSeat';
      if (!this.#hosts.has(inFavourOf)) return 'unknownHost';
    }
    this.#all = [...this.#all.filter((each) => each.vm !== vm || each.host !== host), testimony];
    return null;
  }

  /** Why `command`, which the rules would let change the owner, may not; null when it may. */
  refusalOf(command: VmCommand): OwnershipRefusal | null {
    if (command.type === 'commit') {
      return this.isFenced(command.vm, command.migrationId) ? null : 'notFenced';
    }
    if (command.type !== 'claim') return null;
    return this.vouchesMissing(command.vm, command.host) > 0 ? 'notVouched' : null;
  }

  isFenced(vm: string, migrationId: string): boolean {
    return this.#witnesses('fence', vm, migrationId).length > 0;
  }

  /** The claim itself counts as the word of `claimant`, if that host votes. */
  vouchesMissing(vm: string, claimant: string): number {
    const voters = this.#hosts.voters();
    const witnesses = [claimant, ...this.#witnesses('vouch', vm, claimant)];
    return weakQuorumOf(voters.length) - voters.filter((host) => witnesses.includes(host)).length;
  }

  forget(isOutdated: (testimony: Testimony) => boolean): void {
    this.#all = this.#all.filter((testimony) => !isOutdated(testimony));
  }

  #witnesses(type: Testimony['type'], vm: string, inFavourOf: string): readonly string[] {
    return this.#all
      .filter((each) => each.type === type && each.vm === vm && each.inFavourOf === inFavourOf)
      .map(({ host }) => host);
  }

  write(writer: ByteWriter): void {
    writer.list(this.#all, (each) =>
      writeTestimony(writer.byte(each.type === 'fence' ? 1 : 0), each),
    );
  }

  read(reader: ByteReader): void {
    this.#all = reader.list(() => readTestimony(reader, reader.flag() ? 'fence' : 'vouch'));
  }
}
