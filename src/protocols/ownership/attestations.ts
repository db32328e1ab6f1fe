/**
 * Under PBFT, hosts do not trust each other, so a VM changes owner only after supporting statements
 * (testimonies) are in the log. A commit needs the source's statement that it froze the VM. A claim
 * needs statements from f + 1 voters. Each host has at most one testimony per VM, which bounds the
 * table.
 */

import type { Attestation, OwnershipRefusal, VmOwnership } from '../../ports/ownership/types.ts';
import { weakQuorumOf } from '../consensus/quorum.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { readAttestation, writeAttestation } from './era-codec.ts';
import type { HostTable } from './hosts.ts';
import type { VmCommand } from './rules.ts';

export class Attestations {
  readonly #hosts: HostTable;
  /** All recorded statements, in log order. */
  #attestations: readonly Attestation[] = [];

  constructor(hosts: HostTable) {
    this.#hosts = hosts;
  }

  get isEmpty(): boolean {
    return this.#attestations.length === 0;
  }

  /**
   * Records a host's statement in support of a VM's change of owner. Returns null on success, or
   * else a refusal code.
   */
  apply(attestation: Attestation, state: VmOwnership | null): OwnershipRefusal | null {
    const { type, vm, epoch, host, inFavourOf } = attestation;
    if (state === null) return 'unknownVm';
    if (state.epoch !== epoch) return 'otherEpoch';
    if (type === 'attestFreeze') {
      if (state.owner !== host) return 'otherOwner';
      if (state.migration?.migrationId !== inFavourOf) return 'otherMigration';
    } else {
      if (!this.#hosts.voters().includes(host)) return 'otherSeat';
      if (!this.#hosts.has(inFavourOf)) return 'unknownHost';
    }
    this.#attestations = [
      ...this.#attestations.filter((each) => each.vm !== vm || each.host !== host),
      attestation,
    ];
    return null;
  }

  /**
   * Under PBFT, refuses a change of owner that lacks support in the log: a migration needs the
   * source's statement that it froze the VM, and a takeover needs statements from f + 1 voters.
   * Null if the command may proceed.
   */
  refusalOf(command: VmCommand): OwnershipRefusal | null {
    if (command.type === 'commit') {
      return this.isFreezeAttested(command.vm, command.migrationId) ? null : 'notFenced';
    }
    if (command.type !== 'claim') return null;
    return this.countMissingClaimAttestations(command.vm, command.host) > 0 ? 'notVouched' : null;
  }

  isFreezeAttested(vm: string, migrationId: string): boolean {
    return this.#listAttesters('attestFreeze', vm, migrationId).length > 0;
  }

  /**
   * How many more voters must confirm that the VM's owner is off before `claimant` may take over
   * the VM. The claimant counts as one if it is a voter.
   */
  countMissingClaimAttestations(vm: string, claimant: string): number {
    const voters = this.#hosts.voters();
    const attesters = [claimant, ...this.#listAttesters('vouch', vm, claimant)];
    return weakQuorumOf(voters.length) - voters.filter((host) => attesters.includes(host)).length;
  }

  forget(isOutdated: (attestation: Attestation) => boolean): void {
    this.#attestations = this.#attestations.filter((attestation) => !isOutdated(attestation));
  }

  #listAttesters(type: Attestation['type'], vm: string, inFavourOf: string): readonly string[] {
    return this.#attestations
      .filter((each) => each.type === type && each.vm === vm && each.inFavourOf === inFavourOf)
      .map(({ host }) => host);
  }

  write(writer: ByteWriter): void {
    writer.list(this.#attestations, (each) =>
      writeAttestation(writer.byte(each.type === 'attestFreeze' ? 1 : 0), each),
    );
  }

  read(reader: ByteReader): void {
    this.#attestations = reader.list(() =>
      readAttestation(reader, reader.flag() ? 'attestFreeze' : 'vouch'),
    );
  }
}
