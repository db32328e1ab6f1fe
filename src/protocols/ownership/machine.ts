/** The state machine that applies the log's commands to the replicated state. It runs on Raft or PBFT. */

import type { LeaseCommand } from '../../ports/ownership/collections.ts';
import type { RenewCommand } from '../../ports/ownership/host-lease.ts';
import {
  type DocumentCommand,
  type HostCommand,
  type OwnershipAnswer,
  type OwnershipCommand,
  type OwnershipRefusal,
  VM_DEFINITION_PREFIX,
  type VmOwnership,
} from '../../ports/ownership/types.ts';
import type { RunStatusCommand } from '../../ports/ownership/wanted.ts';
import type { Application } from '../consensus/application.ts';
import { decodeCommand, encodeAnswer } from './codec.ts';
import type { EventRecorder } from './event-recorder.ts';
import { FORMAT_5 } from './formats.ts';
import { isRefusedByGuard } from './guards.ts';
import { applyVmCommand, type VmCommand } from './rules.ts';
import { readSnapshot, writeSnapshot } from './snapshot.ts';
import { ReplicatedState, type StateOptions } from './state.ts';

export interface OwnershipMachineOptions extends StateOptions {
  /**
   * Called after each change, in log order. A snapshot's changes are reported in the order of VM
   * names.
   */
  readonly onChange?: (vm: string, current: VmOwnership | null) => void;
  /** Called after the cluster's list of hosts has changed. */
  readonly onHostsChanged?: () => void;
}

type BeginCommand = Extract<OwnershipCommand, { readonly type: 'begin' }>;

export class OwnershipMachine extends ReplicatedState implements Application {
  readonly #onOwnershipChange: (vm: string, current: VmOwnership | null) => void;
  readonly #onHostsChanged: () => void;

  constructor(options: OwnershipMachineOptions = {}) {
    super(options);
    this.#onOwnershipChange = options.onChange ?? (() => {});
    this.#onHostsChanged = options.onHostsChanged ?? (() => {});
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
    if (isRefusedByGuard(command, this))
      return { ok: false, code: 'leaseLost', vm: 'vm' in command ? this.get(command.vm) : null };
    if (isHostCommand(command)) return this.#applyToHosts(command);
    if (hostsNamedBy(command).some((host) => !this.hosts.has(host)))
      return refusalAnswer('unknownHost');
    switch (command.type) {
      case 'upgrade':
        return okOrRefusalAnswer(null);
      case 'ran': {
        const refusal = this.histories.recordRun(command);
        this.wantedVmStates.recordRun(command.vm, this.histories.get(command.vm)?.ranEpoch ?? 0);
        if (refusal === null || refusal === 'full') this.#recorder?.onRan(command.vm);
        return okOrRefusalAnswer(refusal);
      }
      case 'ended':
        if (this.#trustsHosts || command.host === this.histories.get(command.vm)?.lastOwner)
          this.#recorder?.onEnded(command);
        return this.#applyToWantedVmStates(command);
      case 'waits':
        return this.#applyToWantedVmStates(command);
      case 'report':
        this.eventRecorder.onReported(command);
        return okOrRefusalAnswer(null);
      case 'batch':
        this.collections.apply(command);
        return okOrRefusalAnswer(null);
      case 'leases':
        return this.#applyToLeases(command);
      case 'renew':
        return okOrRefusalAnswer(this.#renewHostLease(command));
      case 'suspend':
        // One faulty host must not turn off the fencing of a PBFT cluster.
        if (command.isSuspended && !this.#trustsHosts) return refusalAnswer('notVouched');
        this.suspension.applyOrder(command);
        return okOrRefusalAnswer(null);
      case 'presence':
        if (!this.#trustsHosts) return refusalAnswer('notVouched');
        if (!this.#isFromCurrentAgent(command)) return refusalAnswer('otherEpoch');
        this.suspension.applyPresence(command);
        return okOrRefusalAnswer(null);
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
    this.agentStarts.forget((host) => host === this.eraVoting.passedProposal?.adds);
    this.eraVoting.beginNextEra();
    this.suspension.forgetAwayHosts();
    if (this.eraVoting.era.engine === 'pbft') this.#endLeasesOf(() => true);
    this.#forgetDismissedHosts();
  }

  /** For a forced recovery: replaces all entries. No later epoch is `epoch` or lower. */
  replaceOwners(entries: readonly VmOwnership[], epoch: number): void {
    this.vms.replaceAll(entries.map((state) => ({ state, aborted: [] })));
    this.vms.highestUnregisteredEpoch = epoch;
    this.hostLeases.end(() => true);
    this.suspension.forgetAwayHosts();
    for (const entry of entries) {
      this.histories.onForcedRecovery(entry);
      this.wantedVmStates.forget(entry.vm);
    }
  }

  get #recorder(): EventRecorder | null {
    return this.format.hasEvents ? this.eventRecorder : null;
  }

  get #trustsHosts(): boolean {
    return this.eraVoting.era.engine === 'raft';
  }

  #forgetDismissedHosts(): void {
    this.agentStarts.forget((host) => !this.hosts.has(host));
    this.collections.forgetDismissedHosts();
    this.#endLeasesOf((host) => !this.hosts.has(host));
  }

  #endLeasesOf(isEnded: (host: string) => boolean): void {
    this.leases.revoke(isEnded);
    this.hostLeases.end(isEnded);
  }

  #applyFormatUpgrade(identity: string): void {
    const before = this.format;
    this.upgrade.apply(identity);
    if (this.format.finishesStops && !before.finishesStops)
      this.wantedVmStates.disownStoppedProcesses();
    if (before.hasHistories || !this.format.hasHistories) return;
    for (const vm of this.list()) this.histories.onOwnerChanged(vm);
  }

  #applyToWantedVmStates(command: RunStatusCommand): OwnershipAnswer {
    if (!this.documents.byKey.has(VM_DEFINITION_PREFIX + command.vm))
      return refusalAnswer('unknownVm');
    return okOrRefusalAnswer(
      this.wantedVmStates.apply(command, this.histories.get(command.vm), this.#trustsHosts),
    );
  }

  #applyToLeases(command: LeaseCommand): OwnershipAnswer {
    // One host's word that a lease has expired is not enough under PBFT.
    if (this.eraVoting.era.engine === 'pbft') return refusalAnswer('notVouched');
    if (!this.#isFromCurrentAgent(command)) return refusalAnswer('otherEpoch');
    this.upgrade.use(FORMAT_5);
    this.leases.apply(command);
    return okOrRefusalAnswer(null);
  }

  #renewHostLease(command: RenewCommand): OwnershipRefusal | null {
    if (this.eraVoting.era.engine === 'pbft' && command.vms.length > 0) return 'notVouched';
    return this.#isFromCurrentAgent(command) ? this.hostLeases.renew(command) : 'otherEpoch';
  }

  #isFromCurrentAgent({ host, bootCount }: Pick<RenewCommand, 'host' | 'bootCount'>): boolean {
    return bootCount === this.lastBootOf(host)?.bootCount;
  }

  #applyToDocuments(command: DocumentCommand): OwnershipAnswer {
    const before = command.type === 'put' && this.documents.byKey.get(command.key);
    const refusal = this.documents.apply(command);
    if (command.type === 'put' && this.documents.byKey.get(command.key) !== before)
      this.#recorder?.onDocumentChanged(command);
    const wasDocumentDeleted = refusal === null && command.type === 'put' && command.text === null;
    if (wasDocumentDeleted && command.key.startsWith(VM_DEFINITION_PREFIX))
      this.wantedVmStates.forget(command.key.slice(VM_DEFINITION_PREFIX.length));
    return okOrRefusalAnswer(refusal);
  }

  #applyToHosts(command: HostCommand & OwnershipCommand): OwnershipAnswer {
    // Format 1 cannot change membership, and refuses such commands with this code.
    if (this.hostsUnableToApply(command).length > 0) return refusalAnswer('unknownVm');
    const before = this.hosts.list();
    const refusal = this.hosts.apply(command, (host) => this.isHostNeededByVm(host));
    if (command.type === 'dismiss' && this.hosts.list().length < before.length) {
      this.#recorder?.onHostRemoved(command);
      this.suspension.forget(command.host, command.event);
    }
    const after = this.hosts.list();
    this.#forgetDismissedHosts();
    if (before.length !== after.length || before.some((host, at) => host !== after[at])) {
      this.#onHostsChanged();
    }
    return okOrRefusalAnswer(refusal);
  }

  #applyToVm(command: VmCommand): OwnershipAnswer {
    const before = this.vms.recordOf(command.vm);
    const result = applyVmCommand(before, command, this.vms.highestUnregisteredEpoch + 1);
    if (!result.ok) return { ok: false, code: result.code, vm: before?.state ?? null };
    const { next } = result;
    if (next === before) {
      this.#recorder?.onVmConfirmed(command);
      return { ok: true, vm: before?.state ?? null };
    }
    const proofRefusal =
      this.suspension.refusalOf(command) ??
      this.hostLeases.refusalOf(command) ??
      (this.eraVoting.era.engine === 'pbft' ? this.attestations.refusalOf(command) : null);
    if (proofRefusal !== null) return { ok: false, code: proofRefusal, vm: before?.state ?? null };
    this.attestations.forget(({ vm }) => vm === command.vm);
    const isNew = before === null && next !== null;
    const vmsMax = this.limits.vms * this.format.vmLimitFactor;
    if (isNew && this.vms.size >= vmsMax) return { ok: false, code: 'full', vm: null };
    this.vms.set(command.vm, next);
    const current = next?.state ?? null;
    if (this.format.hasHistories) this.#updateHistory(command, before?.state ?? null, current);
    this.#recorder?.onVmChanged(command, before?.state ?? null);
    if (current !== before?.state) this.#onOwnershipChange(command.vm, current);
    return { ok: true, vm: current };
  }

  #updateHistory(
    command: VmCommand,
    before: VmOwnership | null,
    current: VmOwnership | null,
  ): void {
    if (current === null) {
      if (before !== null) this.wantedVmStates.resumeEnd(before);
      return this.histories.evictUnusedHistories();
    }
    if (command.type === 'claim' && before !== null)
      this.wantedVmStates.recordClaim(before, command.operator);
    if (command.type === 'register' && command.staysStopped)
      this.wantedVmStates.suspendEnd(current);
    if (command.type === 'commit' && before !== null && this.#hasStayedStopped(before))
      this.wantedVmStates.recordStop(current);
    if (current.epoch !== before?.epoch && this.format.hasPreviousEpochs)
      this.histories.rememberPreviousEpoch(current.vm);
    if (current.epoch !== before?.epoch) return this.histories.onOwnerChanged(current);
    if (command.type === 'prepare' && command.copiesDisks) {
      this.histories.recordDiskCopy(current.vm, command.migrationId);
    }
  }

  /** Whether the VM is stopped under this entry, and has never run under it. */
  #hasStayedStopped({ vm, epoch }: VmOwnership): boolean {
    const end = this.wantedVmStates.runEndByVm.get(vm);
    const isStopped = end?.ending === 'stopped' && end.epoch === epoch;
    return this.format.movesStoppedVms && isStopped && this.histories.get(vm)?.ranEpoch !== epoch;
  }

  #recordAgentStart({ host, bootCount, nonce }: BeginCommand): OwnershipAnswer {
    if (this.agentStarts.has(host, { bootCount, nonce })) return { ok: true, vm: null };
    const refusal = this.upgrade.acceptsNonce(nonce, this.lastBootOf(host)?.nonce ?? null)
      ? this.agentStarts.record(host, { bootCount, nonce })
      : 'clonedDirectory';
    if (refusal !== null) return refusalAnswer(refusal);
    this.histories.onHostStarted(host);
    this.collections.onHostStarted(host, bootCount);
    // The new agent resumes the VMs that it owns, whatever the old one has promised.
    this.#endLeasesOf((holder) => holder === host);
    // A host that starts is no longer powered off, so drop the voters' statements that it is.
    this.attestations.forget(({ type, vm }) => type === 'vouch' && this.get(vm)?.owner === host);
    return { ok: true, vm: null };
  }

  encode(): Uint8Array {
    return writeSnapshot(this).finish();
  }

  encodeInParts(): readonly Uint8Array[] {
    return writeSnapshot(this).finishInParts();
  }

  /** Replaces the whole state. `bytes` must be exactly what `encode` wrote, and must not change. */
  restore(bytes: Uint8Array): void {
    const before = this.list();
    readSnapshot(this, bytes);
    this.#onHostsChanged();
    for (const vm of this.vms.changedSince(before)) this.#onOwnershipChange(vm, this.get(vm));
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
