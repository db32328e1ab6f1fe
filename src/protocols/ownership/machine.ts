/** The replicated state machine that records which host owns each VM. It runs on Raft or PBFT. */

import type { LeaseCommand } from '../../ports/ownership/collections.ts';
import type { RenewCommand } from '../../ports/ownership/host-lease.ts';
import type { DocumentCommand } from '../../ports/ownership/types.ts';
import {
  type EngineName,
  type HostCommand,
  type OwnershipAnswer,
  type OwnershipCommand,
  type OwnershipRefusal,
  VM_DEFINITION_PREFIX,
  type VmOwnership,
} from '../../ports/ownership/types.ts';
import type { RunStatusCommand } from '../../ports/ownership/wanted.ts';
import { assert } from '../../util/assert.ts';
import type { Application } from '../consensus/application.ts';
import { Attestations } from './attestations.ts';
import { ByteReader, ByteWriter } from './bytes.ts';
import { decodeCommand, encodeAnswer, readVmOwnership, writeVmOwnership } from './codec.ts';
import { hasLeaseGuard } from './collections/codec.ts';
import { Collections } from './collections/collections.ts';
import { Leases } from './collections/leases.ts';
import { Documents } from './documents.ts';
import { EraVoting } from './era-voting.ts';
import { type DataFormat, FORMAT_2, FORMAT_5 } from './formats.ts';
import { VmHistories } from './history/histories.ts';
import { HostLeases } from './host-leases.ts';
import { HostTable } from './hosts.ts';
import { recoveryRecordOf } from './recovery-record.ts';
import { applyVmCommand, type VmCommand, type VmRecord } from './rules.ts';
import { FormatUpgrade } from './upgrade.ts';
import { WantedVmStates } from './wanted.ts';

/** These limits affect the result of commands, so they must be the same on every replica. */
export interface OwnershipLimits {
  /** The VMs that have an owner. The data format may multiply it. */
  readonly vms: number;
  readonly hosts: number;
}

export const OWNERSHIP_LIMITS: OwnershipLimits = { vms: 4096, hosts: 4096 };

/**
 * Marks a snapshot that starts with the host table; no epoch is this high. Until the membership
 * changes, a snapshot has no such table.
 */
const SNAPSHOT_HAS_HOST_TABLE_MARKER = 2 ** 52;

/** A host's latest agent start, as recorded in the log to detect cloned data directories. */
export interface HostBoot {
  readonly bootCount: number;
  readonly nonce: string;
}

export interface OwnershipMachineOptions {
  readonly limits?: OwnershipLimits;
  /** The consensus engine with which the cluster was bootstrapped; default `raft`. */
  readonly engine?: EngineName;
  /** The initial voters, the same on every replica. If absent, every host counts as a member. */
  readonly initialVoters?: readonly string[];
  /**
   * Called after each change, in log order. A snapshot's changes are reported in the order of VM
   * names.
   */
  readonly onChange?: (vm: string, current: VmOwnership | null) => void;
  /** Called after the cluster's list of hosts has changed. */
  readonly onHostsChanged?: () => void;
}

type BeginCommand = Extract<OwnershipCommand, { readonly type: 'begin' }>;

export class OwnershipMachine implements Application {
  readonly #limits: OwnershipLimits;
  readonly #onOwnershipChange: (vm: string, current: VmOwnership | null) => void;
  readonly #onHostsChanged: () => void;
  readonly hosts: HostTable;
  readonly eraVoting: EraVoting;
  readonly attestations: Attestations;
  readonly documents: Documents;
  readonly collections: Collections;
  readonly leases: Leases;
  readonly hostLeases: HostLeases = new HostLeases((vm) => this.get(vm));
  readonly upgrade: FormatUpgrade;
  readonly histories: VmHistories;
  readonly wantedVmStates: WantedVmStates = new WantedVmStates();
  #vms: Map<string, VmRecord> = new Map();
  /** The result of `list`, until a VM changes. */
  #sortedVms: readonly VmOwnership[] | null = null;
  #lastBootByHost: Map<string, HostBoot> = new Map();
  /**
   * The highest epoch of any unregistered VM. A new VM starts above it, so a reused name never
   * repeats an epoch.
   */
  #highestUnregisteredVmEpoch = 0;

  constructor(options: OwnershipMachineOptions = {}) {
    this.#limits = options.limits ?? OWNERSHIP_LIMITS;
    this.#onOwnershipChange = options.onChange ?? (() => {});
    this.#onHostsChanged = options.onHostsChanged ?? (() => {});
    this.hosts = new HostTable(options.initialVoters ?? [], this.#limits.hosts);
    this.eraVoting = new EraVoting(options.engine ?? 'raft', this.hosts);
    this.attestations = new Attestations(this.hosts);
    this.documents = new Documents(this.hosts, this.eraVoting, () => this.format);
    const forcedRecoveryCount = (): number => recoveryRecordOf(this).formerIdentities.length;
    this.leases = new Leases({ clusterId: () => this.upgrade.identity, forcedRecoveryCount });
    this.collections = new Collections(
      this.hosts,
      this.eraVoting,
      this.leases,
      forcedRecoveryCount,
    );
    this.upgrade = new FormatUpgrade(() =>
      this.hosts.list().map(({ host }) => [host, this.lastBootOf(host)?.nonce ?? null]),
    );
    this.histories = new VmHistories(
      (vm) => this.#vms.has(vm) || this.documents.byKey.has(VM_DEFINITION_PREFIX + vm),
    );
  }

  /** The rules by which the next command is applied. */
  get format(): DataFormat {
    return this.upgrade.format;
  }

  /** False for a command that the cluster's data format lacks. */
  supportsCommand(command: OwnershipCommand): boolean {
    const { format } = this;
    switch (command.type) {
      case 'upgrade':
        return format.hasIdentity;
      case 'ran':
        return format.hasHistories;
      case 'prepare':
        return format.hasHistories || command.copiesDisks !== true;
      case 'batch':
        return hasLeaseGuard(command) ? format.hasLeases : format.hasCollections;
      case 'ended':
      case 'waits':
        return format.hasWantedStates;
      case 'leases':
        return this.upgrade.canUse(FORMAT_5);
      case 'renew':
        return format.hasHostLeases;
      case 'claim':
        return format.hasHostLeases || command.expiredRenewal === undefined;
      default:
        return true;
    }
  }

  get(vm: string): VmOwnership | null {
    return this.#vms.get(vm)?.state ?? null;
  }

  /** Sorted by name. */
  list(): readonly VmOwnership[] {
    this.#sortedVms ??= sortedEntries(this.#vms).map(([, { state }]) => state);
    return this.#sortedVms;
  }

  get highestUnregisteredVmEpoch(): number {
    return this.#highestUnregisteredVmEpoch;
  }

  lastBootOf(host: string): HostBoot | null {
    return this.#lastBootByHost.get(host) ?? null;
  }

  /**
   * The initial voters that never started, or last started in data format 1. That format had only
   * Raft, a fixed set of voters and no documents.
   */
  votersBeforeFormat2(): readonly string[] {
    const { number, engine } = this.eraVoting.era;
    if (number > 1 || engine === 'pbft') return [];
    const initialVoters = this.hosts.initialVoters.filter((host) => this.hosts.has(host));
    return initialVoters.filter(
      (host) => !FORMAT_2.isSupportedBy(this.lastBootOf(host)?.nonce ?? ''),
    );
  }

  /** The hosts that last started in data format 1, and would diverge at `command`. */
  hostsUnableToApply(command: HostCommand | null): readonly string[] {
    const leavingHost = command?.type === 'dismiss' ? command.host : null;
    return this.votersBeforeFormat2().filter(
      (host) => this.#lastBootByHost.has(host) && host !== leavingHost,
    );
  }

  /** Bytes that do not decode to a command change nothing, and are refused with `unknownVm`. */
  execute(bytes: Uint8Array): Uint8Array {
    const command = decodeCommand(bytes);
    if (command === null) return encodeAnswer({ ok: false, code: 'unknownVm', vm: null });
    return encodeAnswer(this.apply(command));
  }

  apply(command: OwnershipCommand): OwnershipAnswer {
    const eraAcceptsCommands = this.eraVoting.passedProposal === null;
    if (command.type === 'upgrade' && eraAcceptsCommands)
      this.#applyFormatUpgrade(command.identity);
    if (!this.supportsCommand(command)) return refusalAnswer('unknownVm');
    if (!eraAcceptsCommands) return refusalAnswer('eraOver');
    if (isHostCommand(command)) return this.#applyToHosts(command);
    if (hostsNamedBy(command).some((host) => !this.hosts.has(host)))
      return refusalAnswer('unknownHost');
    switch (command.type) {
      case 'upgrade':
        return okOrRefusalAnswer(null);
      case 'ran': {
        const refusal = this.histories.recordRun(command);
        this.wantedVmStates.recordRun(command.vm, this.histories.get(command.vm)?.ranEpoch ?? 0);
        return okOrRefusalAnswer(refusal);
      }
      case 'ended':
      case 'waits':
        return this.#applyToWantedVmStates(command);
      case 'batch':
        this.collections.apply(command);
        return okOrRefusalAnswer(null);
      case 'leases':
        return this.#applyToLeases(command);
      case 'renew':
        return okOrRefusalAnswer(this.#renewHostLease(command));
      case 'begin':
        return this.#recordAgentStart(command);
      case 'consent':
      case 'withdraw':
        return okOrRefusalAnswer(
          this.eraVoting.apply(command, (host) => this.isHostNeededByVm(host)),
        );
      case 'attestFreeze':
      case 'vouch':
        return okOrRefusalAnswer(this.attestations.apply(command, this.get(command.vm)));
      case 'put':
      case 'annotate':
      case 'barrier':
        // Format 1 takes these for unknown commands. Snapshots contain the answers, so every replica
        // must give the same one.
        if (this.votersBeforeFormat2().length > 0) return refusalAnswer('unknownVm');
        return this.#applyToDocuments(command);
      default:
        return this.#applyToVm(command);
    }
  }

  /**
   * Starts a new log after a change of consensus engine or PBFT voters. `lastState` is the encoded
   * state at the end of the previous log.
   */
  beginEra(lastState: Uint8Array): void {
    this.restore(lastState);
    // A host that is added again has lost its data directory, so its boot count starts over.
    this.#lastBootByHost.delete(this.eraVoting.passedProposal?.adds ?? '');
    this.eraVoting.beginNextEra();
    if (this.eraVoting.era.engine === 'pbft') this.#endLeasesOf(() => true);
    this.#forgetDismissedHosts();
  }

  /** For a forced recovery: replaces all entries. No later epoch is `epoch` or lower. */
  replaceOwners(entries: readonly VmOwnership[], epoch: number): void {
    this.#vms = new Map(entries.map((state) => [state.vm, { state, aborted: [] }]));
    this.#sortedVms = null;
    this.#highestUnregisteredVmEpoch = epoch;
    this.hostLeases.end(() => true);
    for (const entry of entries) {
      this.histories.onForcedRecovery(entry);
      this.wantedVmStates.forget(entry.vm);
    }
  }

  /**
   * Forgets the boot counts of removed hosts: one that rejoins starts with an empty data directory.
   */
  #forgetDismissedHosts(): void {
    for (const host of this.#lastBootByHost.keys())
      if (!this.hosts.has(host)) this.#lastBootByHost.delete(host);
    this.collections.forgetDismissedHosts();
    this.#endLeasesOf((host) => !this.hosts.has(host));
  }

  #endLeasesOf(isEnded: (host: string) => boolean): void {
    this.leases.revoke(isEnded);
    this.hostLeases.end(isEnded);
  }

  /** The VMs that this host owns or is receiving. */
  vmsOwnedOrArrivingOn(host: string): readonly VmOwnership[] {
    return this.list().filter((vm) => hostsNeededBy(vm).includes(host));
  }

  /** The VMs whose only up-to-date disks or memory may be on `host`. */
  vmsWithLastCopyOn(host: string): readonly string[] {
    return this.histories.vmsWithLastCopyOn(host, (vm) => this.#vms.has(vm));
  }

  /** Whether a VM depends on the host, which then can be removed only if declared powered off. */
  isHostNeededByVm(host: string): boolean {
    return this.vmsOwnedOrArrivingOn(host).length > 0 || this.vmsWithLastCopyOn(host).length > 0;
  }

  #applyFormatUpgrade(identity: string): void {
    const hadHistories = this.format.hasHistories;
    this.upgrade.apply(identity);
    if (hadHistories || !this.format.hasHistories) return;
    for (const vm of this.list()) this.histories.onOwnerChanged(vm);
  }

  #applyToWantedVmStates(command: RunStatusCommand): OwnershipAnswer {
    if (!this.documents.byKey.has(VM_DEFINITION_PREFIX + command.vm))
      return refusalAnswer('unknownVm');
    const trustsHosts = this.eraVoting.era.engine === 'raft';
    return okOrRefusalAnswer(
      this.wantedVmStates.apply(command, this.histories.get(command.vm), trustsHosts),
    );
  }

  #applyToLeases(command: LeaseCommand): OwnershipAnswer {
    // One host's word that a lease has expired is not enough under PBFT.
    if (this.eraVoting.era.engine === 'pbft') return refusalAnswer('notVouched');
    if (command.bootCount !== this.lastBootOf(command.host)?.bootCount)
      return refusalAnswer('otherEpoch');
    this.upgrade.use(FORMAT_5);
    this.leases.apply(command);
    return okOrRefusalAnswer(null);
  }

  #renewHostLease(command: RenewCommand): OwnershipRefusal | null {
    if (this.eraVoting.era.engine === 'pbft' && command.vms.length > 0) return 'notVouched';
    const isFromCurrentAgent = command.bootCount === this.lastBootOf(command.host)?.bootCount;
    return isFromCurrentAgent ? this.hostLeases.renew(command) : 'otherEpoch';
  }

  #applyToDocuments(command: DocumentCommand): OwnershipAnswer {
    const refusal = this.documents.apply(command);
    const wasDocumentDeleted = refusal === null && command.type === 'put' && command.text === null;
    if (wasDocumentDeleted && command.key.startsWith(VM_DEFINITION_PREFIX))
      this.wantedVmStates.forget(command.key.slice(VM_DEFINITION_PREFIX.length));
    return okOrRefusalAnswer(refusal);
  }

  #applyToHosts(command: HostCommand): OwnershipAnswer {
    // Format 1 cannot change membership, and refuses such commands with this code.
    if (this.hostsUnableToApply(command).length > 0) return refusalAnswer('unknownVm');
    const before = this.hosts.list();
    const refusal = this.hosts.apply(command, (host) => this.isHostNeededByVm(host));
    const after = this.hosts.list();
    this.#forgetDismissedHosts();
    if (before.length !== after.length || before.some((host, at) => host !== after[at])) {
      this.#onHostsChanged();
    }
    return okOrRefusalAnswer(refusal);
  }

  #applyToVm(command: VmCommand): OwnershipAnswer {
    const before = this.#vms.get(command.vm) ?? null;
    const result = applyVmCommand(before, command, this.#highestUnregisteredVmEpoch + 1);
    if (!result.ok) return { ok: false, code: result.code, vm: before?.state ?? null };
    const { next } = result;
    if (next === before) return { ok: true, vm: before?.state ?? null };
    const proofRefusal =
      this.hostLeases.refusalOf(command) ??
      (this.eraVoting.era.engine === 'pbft' ? this.attestations.refusalOf(command) : null);
    if (proofRefusal !== null) return { ok: false, code: proofRefusal, vm: before?.state ?? null };
    this.attestations.forget(({ vm }) => vm === command.vm);
    const isNew = before === null && next !== null;
    const vmsMax = this.#limits.vms * this.format.vmLimitFactor;
    if (isNew && this.#vms.size >= vmsMax) return { ok: false, code: 'full', vm: null };
    if (next === null) {
      this.#vms.delete(command.vm);
      this.#highestUnregisteredVmEpoch = Math.max(
        this.#highestUnregisteredVmEpoch,
        before?.state.epoch ?? 0,
      );
    } else {
      this.#vms.set(command.vm, next);
    }
    this.#sortedVms = null;
    const current = next?.state ?? null;
    if (this.format.hasHistories) this.#updateHistory(command, before?.state ?? null, current);
    if (current !== before?.state) this.#onOwnershipChange(command.vm, current);
    return { ok: true, vm: current };
  }

  #updateHistory(
    command: VmCommand,
    before: VmOwnership | null,
    current: VmOwnership | null,
  ): void {
    if (current === null) return this.histories.evictUnusedHistories();
    if (command.type === 'claim')
      this.wantedVmStates.recordClaim(current.vm, current.epoch, command.operator);
    if (current.epoch !== before?.epoch) return this.histories.onOwnerChanged(current);
    if (command.type === 'prepare' && command.copiesDisks) {
      this.histories.recordDiskCopy(current.vm, command.migrationId);
    }
  }

  /**
   * Records an agent's start, and detects cloned data directories. A clone has the same boot count
   * as its original, so whichever starts second is refused. A directory restored from an old backup
   * has too low a count.
   */
  #recordAgentStart({ host, bootCount, nonce }: BeginCommand): OwnershipAnswer {
    const recordedBoot = this.#lastBootByHost.get(host);
    const isRepeated = recordedBoot?.bootCount === bootCount && recordedBoot.nonce === nonce;
    if (isRepeated) return { ok: true, vm: null };
    const isStale = recordedBoot !== undefined && bootCount <= recordedBoot.bootCount;
    if (isStale || !this.upgrade.acceptsNonce(nonce, recordedBoot?.nonce ?? null)) {
      return { ok: false, code: 'clonedDirectory', vm: null };
    }
    if (recordedBoot === undefined && this.#lastBootByHost.size >= this.#limits.hosts) {
      return { ok: false, code: 'full', vm: null };
    }
    this.#lastBootByHost.set(host, { bootCount, nonce });
    this.histories.onHostStarted(host);
    this.collections.onHostStarted(host, bootCount);
    // The new agent resumes the VMs that it owns, whatever the old one has promised.
    this.#endLeasesOf((holder) => holder === host);
    // A host that starts is no longer powered off, so drop the voters' statements that it is.
    this.attestations.forget(({ type, vm }) => type === 'vouch' && this.get(vm)?.owner === host);
    return { ok: true, vm: null };
  }

  encode(): Uint8Array {
    return this.#write().finish();
  }

  encodeInParts(): readonly Uint8Array[] {
    return this.#write().finishInParts();
  }

  #write(): ByteWriter {
    const writer = new ByteWriter();
    if (!this.hosts.isInInitialState)
      this.hosts.write(writer.number(SNAPSHOT_HAS_HOST_TABLE_MARKER));
    writer.number(this.#highestUnregisteredVmEpoch).number(this.#lastBootByHost.size);
    for (const [host, { bootCount, nonce }] of sortedEntries(this.#lastBootByHost)) {
      writer.name(host).number(bootCount).name(nonce);
    }
    writer.number(this.#vms.size);
    for (const [, { state, aborted }] of sortedEntries(this.#vms)) {
      writeVmOwnership(writer, state);
      writer.byte(aborted.length);
      for (const migrationId of aborted) writer.name(migrationId);
    }
    // Unused sections at the end are omitted, as in the formats that did not have them yet.
    const { format } = this;
    const hasDocuments = format.hasIdentity || !this.documents.wasNeverWritten;
    if (hasDocuments || !this.eraVoting.isInInitialState || !this.attestations.isEmpty) {
      this.eraVoting.write(writer);
      this.attestations.write(writer);
    }
    if (hasDocuments) this.documents.write(writer);
    if (format.hasIdentity) {
      this.upgrade.write(writer);
      this.histories.write(writer);
      if (format.hasWantedStates) this.wantedVmStates.write(writer);
      if (format.hasLeases) this.leases.write(writer);
      if (format.hasHostLeases) this.hostLeases.write(writer);
      this.collections.write(writer);
    }
    return writer;
  }

  /** Replaces the whole state. `bytes` must be exactly what `encode` wrote, and must not change. */
  restore(bytes: Uint8Array): void {
    const reader = new ByteReader(bytes);
    const before = this.#vms;
    this.#vms = new Map();
    this.#lastBootByHost = new Map();
    const first = reader.number();
    if (first === SNAPSHOT_HAS_HOST_TABLE_MARKER) this.hosts.read(reader);
    else this.hosts.resetToInitialVoters();
    this.#highestUnregisteredVmEpoch =
      first === SNAPSHOT_HAS_HOST_TABLE_MARKER ? reader.number() : first;
    for (let left = reader.number(); left > 0 && !reader.isDamaged; left -= 1) {
      this.#lastBootByHost.set(reader.name(), { bootCount: reader.number(), nonce: reader.name() });
    }
    for (let left = reader.number(); left > 0 && !reader.isDamaged; left -= 1) {
      const state = readVmOwnership(reader);
      const aborted = Array.from({ length: reader.byte() }, () => reader.name());
      this.#vms.set(state.vm, { state, aborted });
    }
    this.#sortedVms = null;
    if (reader.isWhole) {
      this.eraVoting.resetToInitialEra();
      this.attestations.forget(() => true);
    } else {
      this.eraVoting.read(reader);
      this.attestations.read(reader);
    }
    this.documents.read(reader);
    this.upgrade.read(reader);
    this.histories.read(reader);
    this.wantedVmStates.read(this.format.hasWantedStates ? reader : null);
    this.leases.read(this.format.hasLeases ? reader : null);
    this.hostLeases.read(this.format.hasHostLeases ? reader : null);
    this.collections.read(reader);
    assert(reader.isWhole, 'the digest of the snapshot was checked');
    this.#onHostsChanged();
    this.#reportChangesSince(before);
  }

  #reportChangesSince(before: ReadonlyMap<string, VmRecord>): void {
    for (const vm of [...new Set([...before.keys(), ...this.#vms.keys()])].sort()) {
      const [previous, current] = [before.get(vm)?.state ?? null, this.get(vm)];
      if (!isSameOwnership(previous, current)) this.#onOwnershipChange(vm, current);
    }
  }
}

const HOST_COMMAND_TYPES: ReadonlySet<OwnershipCommand['type']> = new Set<HostCommand['type']>([
  ...(['join', 'locate', 'setRole', 'dismiss'] as const),
]);

function isHostCommand(command: OwnershipCommand): command is HostCommand {
  return HOST_COMMAND_TYPES.has(command.type);
}

/** The hosts that a command names, all of which must be cluster members. */
function hostsNamedBy(command: OwnershipCommand): readonly string[] {
  return command.type === 'prepare' ? [command.from, command.to] : [command.host];
}

function okOrRefusalAnswer(refusal: OwnershipRefusal | null): OwnershipAnswer {
  return refusal === null ? { ok: true, vm: null } : refusalAnswer(refusal);
}

function refusalAnswer(code: OwnershipRefusal): OwnershipAnswer {
  return { ok: false, code, vm: null };
}

function isSameOwnership(a: VmOwnership | null, b: VmOwnership | null): boolean {
  if (a === null || b === null) return a === b;
  const [left, right] = [a, b].map((state) => {
    const writer = new ByteWriter();
    writeVmOwnership(writer, state);
    return writer.finish();
  });
  return left?.length === right?.length && left?.every((byte, at) => byte === right?.[at]) === true;
}

function sortedEntries<T>(map: ReadonlyMap<string, T>): readonly (readonly [string, T])[] {
  return [...map].sort(([a], [b]) => (a < b ? -1 : 1));
}

/** A VM depends on its owner and on the destination of its prepared migration. */
export function hostsNeededBy({ owner, migration }: VmOwnership): readonly string[] {
  return migration === null || migration.to === owner ? [owner] : [owner, migration.to];
}
