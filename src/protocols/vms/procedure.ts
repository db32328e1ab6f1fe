/**
 * The base of this directory's state machines. A procedure is one operation on one VM, such as a
 * start. It waits for one effect at a time, and ends with `finish`. No procedure grants the right
 * to run a VM: only the log does, when the starting host registers the VM.
 */

import type { DomainSpec } from '../../ports/domains.ts';
import type { EventNote } from '../../ports/events.ts';
import type { HostRecord } from '../../ports/group/host-record.ts';
import type { GroupView } from '../../ports/group/ownership.ts';
import type { Guarded } from '../../ports/lease.ts';
import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import type { RunEnd } from '../../ports/ownership/wanted.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import type { StoredSpec, VmSpec } from '../../ports/vms.ts';
import type { WrittenVolume } from '../../ports/writers.ts';
import { assert } from '../../util/assert.ts';
import { type DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';
import type { Cluster, HostFacts, VmFacts } from '../placement/cluster.ts';
import type { SettingValues } from '../settings/table.ts';
import type { VolumeRecord } from './boot-volumes.ts';
import type { DomainAction, DomainKnowledge, DomainReadResult } from './domains/knowledge.ts';
import type { BootConsent } from './lost-state.ts';
import type { ProtectionObstacle } from './protection/obstacles.ts';

/**
 * What this host currently knows about the cluster and its VMs. Its copy of the replicated log may
 * be out of date, unless a `catchUp` action has just completed.
 */
export interface HostKnowledge {
  readonly domains: DomainKnowledge;
  readonly self: string;
  readonly log: () => OwnershipMachine;
  readonly group: () => GroupView;
  /** The cluster's settings according to `log`, with this host's overrides. */
  readonly settings: () => SettingValues;
  /** The hosts that the failure detector reports dead and to which no link is up. */
  readonly deadHosts: () => readonly string[];
  readonly isLinkUpTo: (host: string) => boolean;
  /** The host is closed for maintenance. */
  readonly isDrained: (host: string) => boolean;
  /** This host has begun to shut down. */
  readonly isShuttingDown: () => boolean;
  /** The latest report that another host has published, which may explain its silence. */
  readonly hostRecordOf: (
    host: string,
  ) => Pick<HostRecord, 'shutdown' | 'hasExpiringCredentials' | 'ageMs'> | null;
  readonly hasAutostart: (vm: string) => boolean;
  /** Whether fencing or its protection would restart the VM elsewhere if its host died. */
  readonly canFailOver: (vm: string) => boolean;
  readonly isProtectionWanted: (vm: string) => boolean;
  readonly protectionObstacleOf: (vm: string) => ProtectionObstacle | null;
  /** Protection is wanted, and nothing in the VM or the cluster stands in the way. */
  readonly isProtected: (vm: string) => boolean;
  /** The last renewal of the lease that covers the VM, once this host has seen it expire. */
  readonly expiredRenewalOf: (vm: string) => number | null;
  /** Differs after each boot of this host. */
  readonly bootId: string | null;
  /** This host's reports of ended VMs that the log does not have yet. */
  readonly unloggedRunEnds: () => ReadonlyMap<string, RunEnd & { readonly event?: EventNote }>;
  /**
   * This host has a process of the VM: running, frozen, or unresponsive since the agent started.
   */
  readonly hasProcess: (vm: string) => boolean;
  /** This host is starting or adopting the VM. */
  readonly isStartingOrAdopting: (vm: string) => boolean;
  /** The program that embeds dwcp here has to prepare for a VM before it runs. */
  readonly needsPreparation?: () => boolean;
  /** A migration of the VM is under way on this host, whatever the log says by now. */
  readonly isMigrating: (vm: string) => boolean;
  /** Whether the VM has a definition, even one that this release cannot read. */
  readonly isDefined: (vm: string) => boolean;
  /** Null if the VM has no definition that this release can read. */
  readonly specOf: (vm: string) => StoredSpec | null;
  readonly disksOf: (spec: StoredSpec) => readonly WritableDisk[];
  readonly volumeRecordOf: (vm: string) => VolumeRecord | null;
  /** What the VM requires of a host, according to its definition. Fails if it has none. */
  readonly needsOf: (vm: string) => Outcome<VmPlacementNeeds>;
  /** What this host would answer to a survey now. */
  readonly ownFacts: () => HostFacts;
  readonly rules: () => Cluster['rules'];
  /** The hosts that this agent has chosen for its starts and failovers that are under way. */
  readonly hostChoices: () => readonly HostChoice[];
  /** Whether the VM may boot on `host`, and from which files. */
  readonly bootSpec: (vm: string, host: string) => Outcome<StoredSpec>;
  /** Changes whenever the VM's definition or its current disks do. */
  readonly bootInputsVersion: (vm: string) => string;
}

export interface HostChoice {
  readonly facts: VmFacts;
  readonly host: string;
}

export interface VmPlacementNeeds {
  readonly facts: VmFacts;
  /** The host that has the VM's local disks; null without any. */
  readonly diskHost: string | null;
  /** Only for a domain of libvirt: the host whose libvirt has its current definition. */
  readonly home?: string | null;
}

interface StopConditions extends Guarded {
  /**
   * The VM's ownership epoch when the operator gave the command, so that a delayed request cannot
   * affect a later run of the VM.
   */
  readonly epoch?: number | undefined;
}

/** What another host compares its own definition of the domain with. */
export interface AdoptedCopy {
  /** The `definitionChecksum`. */
  readonly checksum: number;
  /** The domain is off and has local files, so the host where it last ran may have newer ones. */
  readonly mayHaveStaleFiles: boolean;
}

/** Asks who on the receiver writes to the volumes that `starter` is about to open. */
export interface FindWritersRequest {
  readonly type: 'findWriters';
  readonly vm: string;
  readonly starter: string;
  readonly disks: readonly WrittenVolume[];
}

export interface BootRequest extends BootConsent {
  readonly type: 'start';
  readonly vm: string;
  /** The receiver was the best host while it had this many VMs, so it refuses if it has more. */
  readonly vmCountMax?: number | undefined;
}

export interface AdmitTerms extends BootConsent {
  /**
   * A rehearsal asks again about the same definition, so the receiver writes nothing: neither an
   * entry to catch up with the log, nor a probe beside a disk. A host of 0.4.0 ignores this.
   */
  readonly isRepeated?: boolean | undefined;
}

/** A request from one host to another, as sent over the link. */
export type VmRequest =
  /**
   * Asks the receiver to give up a VM that it owns but does not run, so that the VM can start
   * elsewhere.
   */
  | { readonly type: 'giveUp'; readonly vm: string }
  /**
   * Asks the receiver to give up its ownership of a VM. An operator has asserted that the VM does
   * not run there, so the receiver complies even if it cannot confirm that.
   */
  | ({ readonly type: 'alreadyOff'; readonly vm: string } & StopConditions)
  | BootRequest
  | { readonly type: 'resume'; readonly vm: string; readonly epoch: number }
  /** Like `start`, but only while the log says that the VM should run. */
  | { readonly type: 'restart'; readonly vm: string }
  /** Asks whether the receiver could boot the VM. It answers false if that is uncertain. */
  | ({ readonly type: 'admit'; readonly vm: string } & AdmitTerms)
  /** Asks the receiver's libvirt hook to guard a domain that `adopter` is about to adopt. */
  | {
      readonly type: 'guard';
      readonly vm: string;
      readonly uuid: string;
      readonly adopter: string;
      /** Absent if the operator has declared the adopter's copy current. */
      readonly copy?: AdoptedCopy | undefined;
    }
  /** Asks a domain's home to bring its definition in the log up to date. */
  | { readonly type: 'follow'; readonly vm: string }
  /** Asks the receiver to take over a dead host's VM and restart it (failover). */
  | { readonly type: 'inherit'; readonly vm: string }
  /** Asks the receiver to power off the VM's dead owner, and to answer with the proof. */
  | { readonly type: 'fence'; readonly vm: string }
  /** Asks the receiver to discard the copies that the VM's dead owner holds there. */
  | { readonly type: 'dropCopies'; readonly vm: string }
  /**
   * Under PBFT, asks a voter to power off the VM's dead owner, and then to state in the replicated
   * log that the host named in this request may take over the VM.
   */
  /** `heir` is the failover target. */
  | { readonly type: 'vouch'; readonly vm: string; readonly heir: string }
  | ({ readonly type: 'stop'; readonly vm: string; readonly force: boolean } & StopConditions);

/**
 * Proof that the run of a VM that `owner` had under `epoch` has stopped: a fencing command powered
 * `owner` off, or its lease expired.
 */
export interface FenceProof {
  readonly owner: string;
  readonly epoch: number;
  /** Set if the lease is the proof. The log checks it with the claim, so it never comes from a peer. */
  readonly expiredRenewal?: number;
  /**
   * How often the owner's agent had started when it was powered off. A higher count later means
   * that it is back.
   */
  readonly bootCount?: number | undefined;
}

export interface BootAction extends Guarded {
  readonly type: 'boot';
  readonly spec: StoredSpec;
  /**
   * The version of the VM's definition and disks (`bootInputsVersion`) from which `spec` was made.
   */
  readonly version: string;
  /** No operator asked for this boot, so a stop that comes first prevents it. */
  readonly isRestart?: true;
  /** `vm stop` succeeds for a VM whose last run ended unasked, so it must prevent this boot too. */
  readonly isCancellableByStop?: boolean;
  /** The epoch of a failover's claim. From now on the VM should run, even if this boot fails. */
  readonly failoverEpoch?: number;
  /** A `check` came first, so the VM is registered without delay. */
  readonly wasBootChecked?: true;
}

/**
 * Each action concerns the procedure's VM, and is answered by `done` or `failed` unless its comment
 * names another input.
 */
export type VmAction =
  | DomainAction
  /** Applies everything that the cluster has committed so far. Needs a quorum. */
  | { readonly type: 'catchUp' }
  /**
   * Collects the state of all hosts. Answered by `surveyed`. For an automatic start, the more urgent VMs
   * that wait for one count as placed, if possible on another host than `neededHost`.
   */
  | { readonly type: 'survey'; readonly isAutomaticStart?: boolean; readonly neededHost?: string }
  /** Answered by `refused` if no other host would run the VM after its owner's death. */
  | { readonly type: 'rehearse' }
  /** Like `survey`, but from now on this host reports the VM as starting, as during `boot`. */
  | { readonly type: 'reserve'; readonly spec: StoredSpec }
  /** Answered by `timeout`. */
  | { readonly type: 'wait'; readonly timeoutMs: number }
  | { readonly type: 'ask'; readonly host: string; readonly request: VmRequest }
  /**
   * Sends `request` to all of `hosts`. Completes once each of them has answered or failed. Their
   * failures are ignored, unless `failsOnAnyError`.
   */
  | {
      readonly type: 'askAll';
      readonly hosts: readonly string[];
      readonly request: VmRequest;
      readonly failsOnAnyError?: true;
    }
  /**
   * Watches the VM's entry in the replicated log. Each change yields the input `logChanged`, until
   * `timeout` ends the watch.
   */
  | { readonly type: 'watchLog'; readonly timeoutMs: number }
  | ({
      readonly type: 'putDefinition';
      readonly spec: VmSpec | null;
      readonly autostart?: true;
    } & Guarded)
  | ({ readonly type: 'putProtection'; readonly isWanted: boolean } & Guarded)
  /** Durably records on this host that an operator has stopped the VM. */
  | { readonly type: 'recordStop'; readonly epoch: number }
  /** Proposes a command to the replicated log. Fails if the log refuses it. */
  | {
      readonly type: 'propose';
      readonly command: OwnershipCommand;
      readonly timeoutMs: number | null;
    }
  /**
   * Powers off the VM's owner with the fencing command of this host, or of the host `by`. Answered
   * by `fenced`, which carries the proof.
   */
  | { readonly type: 'fenceOwner'; readonly by?: string }
  /** Sends the request `admit`. Answered by `admitted` or `refused`. */
  | ({ readonly type: 'admit'; readonly host: string } & BootConsent)
  /** Fails if another process writes to a disk of the domain, which runs here. */
  | { readonly type: 'findOtherWriters'; readonly spec: DomainSpec }
  /** Checks that this host could start a VM from `spec`. Answered by `admitted`. */
  | ({ readonly type: 'check'; readonly spec: StoredSpec } & Pick<AdmitTerms, 'isRepeated'>)
  /** Has the embedder's program prepare for the VM. That holds until the procedure has ended. */
  | { readonly type: 'prepare'; readonly spec: StoredSpec }
  /**
   * Registers this host as the VM's owner in the replicated log, and then starts the VM's process,
   * unless its definition or disks have changed in the meantime.
   */
  | BootAction
  /** Cancels the held migrations from that host to this one. */
  | { readonly type: 'dropCopies'; readonly from: string }
  | { readonly type: 'unregister'; readonly isConfirmedOff: boolean }
  /** Fails with `resumeRefusal`, or if the VM does not run afterwards. */
  | { readonly type: 'resumeGuest' }
  | { readonly type: 'stopGuest'; readonly force: boolean };

const DEFINITION_WRITES: readonly VmAction['type'][] = [
  'putDomain',
  'putDefinition',
  'putProtection',
];

export type VmEffect<Result> =
  | VmAction
  | { readonly type: 'audit'; readonly message: string }
  /** Tells every host's status why the VM has not started. It is not answered. */
  | { readonly type: 'publishObstacle'; readonly obstacle: string }
  | { readonly type: 'finish'; readonly outcome: Outcome<Result> };

export type AdmitAnswer =
  | { readonly type: 'admitted'; readonly hasNoWarnings: boolean }
  | { readonly type: 'refused'; readonly error: DwcpError };

export type VmInput =
  | DomainReadResult
  | { readonly type: 'begin' | 'done' | 'logChanged' | 'timeout' }
  | { readonly type: 'surveyed'; readonly cluster: Cluster }
  | { readonly type: 'fenced'; readonly proof: FenceProof }
  | AdmitAnswer
  | { readonly type: 'failed'; readonly error: DwcpError };

export type VmEffects<Result> = readonly VmEffect<Result>[];

export interface VmProcedureCore<Result> {
  readonly vm: string;
  step(input: VmInput): VmEffects<Result>;
}

/**
 * The base class of a state machine for one operation on a VM, such as a start. Its first phase is
 * `new`. If one of its actions fails, the operation ends with that error.
 */
export abstract class Procedure<Phase extends string, Result> implements VmProcedureCore<Result> {
  readonly vm: string;
  protected readonly knowledge: HostKnowledge;
  readonly #phases: PhaseMachine<Phase | 'new' | 'ended'>;
  #isWritingDefinition = false;

  constructor(vm: string, knowledge: HostKnowledge, transitions: ProcedureTransitions<Phase>) {
    this.vm = vm;
    this.knowledge = knowledge;
    this.#phases = new PhaseMachine(new.target.name, transitions, 'new');
  }

  protected get phase(): Phase | 'new' | 'ended' {
    return this.#phases.current;
  }

  step(input: VmInput): VmEffects<Result> {
    const { phase } = this;
    assert(phase !== 'ended', 'a procedure that has ended gets no input');
    if (input.type !== 'failed') return this.advance(phase, input);
    const isDefinitionConflict = this.#isWritingDefinition && input.error.code === 'ERR_DWCP_USAGE';
    return isDefinitionConflict ? this.onDefinitionConflict(input.error) : this.fail(input.error);
  }

  /** Another write of the VM's definition came first. A procedure may override this to try again. */
  protected onDefinitionConflict(error: DwcpError): VmEffects<Result> {
    return this.fail(error);
  }

  protected abstract advance(phase: Phase | 'new', input: VmInput): VmEffects<Result>;

  protected enter(phase: Phase, action: VmAction): VmEffects<Result> {
    this.#phases.enter(phase);
    this.#isWritingDefinition = DEFINITION_WRITES.includes(action.type);
    return [action];
  }

  protected succeed(result: Result): VmEffects<Result> {
    this.#phases.enter('ended');
    return [{ type: 'finish', outcome: succeeded(result) }];
  }

  protected fail(error: DwcpError): VmEffects<Result> {
    this.#phases.enter('ended');
    return [{ type: 'finish', outcome: failed(error) }];
  }
}

export type ProcedureTransitions<Phase extends string> = Transitions<Phase | 'new' | 'ended'>;

/** For a procedure that waits for one thing at most. */
export const SINGLE_WAIT: ProcedureTransitions<'waiting'> = {
  new: ['waiting', 'ended'],
  waiting: ['ended'],
  ended: [],
};

/**
 * Whether this host may act on a single peer's request: true under Raft, false under PBFT, where a
 * peer may be malicious.
 */
export function trustsPeers(host: Pick<HostKnowledge, 'group'>): boolean {
  return host.group().consensus.engine === 'raft';
}
