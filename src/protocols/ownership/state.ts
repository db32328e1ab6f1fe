/** The tables of the replicated state, and the questions that they answer. `machine.ts` changes them. */

import {
  type EngineName,
  type HostCommand,
  type OwnershipCommand,
  VM_DEFINITION_PREFIX,
  type VmOwnership,
} from '../../ports/ownership/types.ts';
import { AgentStarts, type HostBoot } from './agent-starts.ts';
import { Attestations } from './attestations.ts';
import { Collections } from './collections/collections.ts';
import { Leases } from './collections/leases.ts';
import { Documents } from './documents.ts';
import { EraVoting } from './era-voting.ts';
import { EventRecorder } from './event-recorder.ts';
import { EventTable } from './event-table.ts';
import { type DataFormat, FORMAT_2 } from './formats.ts';
import { VmHistories } from './history/histories.ts';
import { HostLeases } from './host-leases.ts';
import { HostTable } from './hosts.ts';
import { recoveryRecordOf } from './recovery-record.ts';
import { Suspension } from './suspension.ts';
import { FormatUpgrade } from './upgrade.ts';
import { hostsNeededBy, VmTable } from './vm-table.ts';
import { WantedVmStates } from './wanted.ts';

/** These limits affect the result of commands, so they must be the same on every replica. */
export interface OwnershipLimits {
  /** The VMs that have an owner. The data format may multiply it. */
  readonly vms: number;
  readonly hosts: number;
}

export const OWNERSHIP_LIMITS: OwnershipLimits = { vms: 4096, hosts: 4096 };

export interface StateOptions {
  readonly limits?: OwnershipLimits;
  /** The consensus engine with which the cluster was bootstrapped; default `raft`. */
  readonly engine?: EngineName;
  /** The initial voters, the same on every replica. If absent, every host counts as a member. */
  readonly initialVoters?: readonly string[];
}

export class ReplicatedState {
  protected readonly limits: OwnershipLimits;
  readonly hosts: HostTable;
  readonly eraVoting: EraVoting;
  readonly attestations: Attestations;
  readonly documents: Documents;
  readonly collections: Collections;
  readonly leases: Leases;
  readonly hostLeases: HostLeases = new HostLeases((vm) => this.get(vm));
  readonly suspension: Suspension;
  readonly upgrade: FormatUpgrade;
  readonly histories: VmHistories;
  readonly wantedVmStates: WantedVmStates = new WantedVmStates(() => this.format);
  readonly vms: VmTable = new VmTable();
  readonly agentStarts: AgentStarts;
  readonly events: EventTable = new EventTable();
  readonly eventRecorder: EventRecorder = new EventRecorder(this);

  constructor(options: StateOptions) {
    this.limits = options.limits ?? OWNERSHIP_LIMITS;
    this.hosts = new HostTable(options.initialVoters ?? [], this.limits.hosts);
    this.agentStarts = new AgentStarts(this.limits.hosts);
    this.eraVoting = new EraVoting(options.engine ?? 'raft', this.hosts);
    this.suspension = new Suspension(this.hosts, this.eventRecorder);
    this.attestations = new Attestations(this.hosts);
    this.documents = new Documents(this.hosts, this.eraVoting, () => this.format);
    const forcedRecoveryCount = (): number => recoveryRecordOf(this).formerIdentities.length;
    const cluster = {
      clusterId: () => this.upgrade.identity,
      format: () => this.format,
      forcedRecoveryCount,
    };
    this.leases = new Leases(cluster);
    this.collections = new Collections(this.hosts, this.eraVoting, this.leases, cluster);
    this.upgrade = new FormatUpgrade(() =>
      this.hosts.list().map(({ host }) => [host, this.lastBootOf(host)?.nonce ?? null]),
    );
    this.histories = new VmHistories(
      (vm) => this.get(vm) !== null || this.documents.byKey.has(VM_DEFINITION_PREFIX + vm),
    );
  }

  /** The rules by which the next command is applied. */
  get format(): DataFormat {
    return this.upgrade.format;
  }

  supportsCommand(command: OwnershipCommand): boolean {
    return this.upgrade.supportsCommand(command);
  }

  get(vm: string): VmOwnership | null {
    return this.vms.get(vm);
  }

  /** Sorted by name. */
  list(): readonly VmOwnership[] {
    return this.vms.list();
  }

  get highestUnregisteredVmEpoch(): number {
    return this.vms.highestUnregisteredEpoch;
  }

  lastBootOf(host: string): HostBoot | null {
    return this.agentStarts.get(host);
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
      (host) => this.lastBootOf(host) !== null && host !== leavingHost,
    );
  }

  /** The VMs that this host owns or is receiving. */
  vmsOwnedOrArrivingOn(host: string): readonly VmOwnership[] {
    return this.list().filter((vm) => hostsNeededBy(vm).includes(host));
  }

  /** The VMs whose only up-to-date disks or memory may be on `host`. */
  vmsWithLastCopyOn(host: string): readonly string[] {
    return this.histories.vmsWithLastCopyOn(host, (vm) => this.get(vm) !== null);
  }

  /** Whether a VM depends on the host, which then can be removed only if declared powered off. */
  isHostNeededByVm(host: string): boolean {
    return this.vmsOwnedOrArrivingOn(host).length > 0 || this.vmsWithLastCopyOn(host).length > 0;
  }
}
