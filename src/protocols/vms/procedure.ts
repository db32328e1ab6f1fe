/**
 * The base of this directory's state machines. A procedure is one operation on one VM, such as a
 * start. It waits for one effect at a time, and ends with `finish`. No procedure grants the right
 * to run a VM: only the log does, when the starting host registers the VM.
 */
import type { GroupView } from '../../ports/group/ownership.ts';
import type { VmSpec } from '../../ports/vms.ts';
import { assert } from '../../util/assert.ts';
import { type DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import type { OwnershipMachine } from '../ownership/machine.ts';
import type { OwnershipCommand } from '../ownership/types.ts';
import { Phases, type Transitions } from '../phases.ts';
import type { Cluster, VmFacts } from '../placement/cluster.ts';

/** What this host knows at the moment of a step. Its copy of the log may be old, unless `catchUp` has just answered. */
export interface HostKnowledge {
  readonly self: string;
  readonly log: () => OwnershipMachine;
  readonly group: () => GroupView;
  /** The hosts that the failure detector reports dead and to which no link is up. */
  readonly deadHosts: () => readonly string[];
  readonly isLinked: (host: string) => boolean;
  /**
   * This host has a process of the VM: running, frozen, or unresponsive since the agent started.
   */
  readonly hasProcess: (vm: string) => boolean;
  /** Also true of a definition that this release cannot read. */
  readonly isDefined: (vm: string) => boolean;
  /** Fails for a VM without a definition. */
  readonly needsOf: (vm: string) => Outcome<VmNeeds>;
  /** Whether the VM may boot on `host`, and from which files. */
  readonly bootSpec: (vm: string, host: string) => Outcome<VmSpec>;
  /** Changes whenever the VM's definition or its current disks do. */
  readonly bootVersion: (vm: string) => string;
}

export interface VmNeeds {
  readonly facts: VmFacts;
  /** The host that has the VM's local disks; null without any. */
  readonly diskHost: string | null;
}

interface MeantEpoch {
  /** The VM's epoch when the operator asked. Agents of earlier releases send none, and ignore it. */
  readonly epoch?: number | undefined;
}

/** A request from one host to another, as sent over the link. */
export type VmRequest =
  /** Asks the receiver to give up a VM that it has claimed, so that the VM can start elsewhere. */
  | { readonly type: 'giveUp'; readonly vm: string }
  /** Like `giveUp`, after an operator asserted that the VM does not run on the receiver. */
  | ({ readonly type: 'alreadyOff'; readonly vm: string } & MeantEpoch)
  | { readonly type: 'start'; readonly vm: string }
  /** The receiver is the failover target of a dead host's VM. */
  | { readonly type: 'inherit'; readonly vm: string }
  /** Under PBFT, asks a voter to support the failover target's claim. `heir` is that host. */
  | { readonly type: 'vouch'; readonly vm: string; readonly heir: string }
  | ({ readonly type: 'stop'; readonly vm: string; readonly force: boolean } & MeantEpoch);

/** This host's fencing command succeeded while `owner` had the VM under `epoch`. */
export interface FenceProof {
  readonly owner: string;
  readonly epoch: number;
  /** How often the owner's agent had started by then. */
  readonly bootCount: number | undefined;
}

export interface BootAction {
  readonly type: 'boot';
  readonly spec: VmSpec;
  /** The `bootVersion` from which `spec` was made. */
  readonly version: string;
}

/**
 * Each action concerns the procedure's VM, and is answered by `done` or `failed` unless its comment
 * names another input.
 */
export type VmAction =
  /** Applies everything that the cluster has committed so far. Needs a quorum. */
  | { readonly type: 'catchUp' }
  /** Collects the state of all hosts. Answered by `surveyed`. */
  | { readonly type: 'survey' }
  | { readonly type: 'ask'; readonly host: string; readonly request: VmRequest }
  /** Done once every host has answered or failed. */
  | { readonly type: 'askAll'; readonly hosts: readonly string[]; readonly request: VmRequest }
  /** Answered by `logChanged` at each change of the VM's entry, and last by `timeout`. */
  | { readonly type: 'watchLog'; readonly timeoutMs: number }
  | { readonly type: 'putDefinition'; readonly spec: VmSpec | null }
  /** Fails if the log refuses the command. */
  | {
      readonly type: 'propose';
      readonly command: OwnershipCommand;
      readonly timeoutMs: number | null;
    }
  /** Answered by `fenced`. */
  | { readonly type: 'fenceOwner' }
  /** Fails if this host could not open the spec. Starts nothing. */
  | { readonly type: 'check'; readonly spec: VmSpec }
  /** Registers the VM in the log, and then starts its process, unless `refusalToOpen` objects. */
  | BootAction
  | { readonly type: 'unregister'; readonly isConfirmedOff: boolean }
  | { readonly type: 'stopGuest'; readonly force: boolean };

export type VmEffect<Result> =
  | VmAction
  | { readonly type: 'audit'; readonly message: string }
  | { readonly type: 'finish'; readonly outcome: Outcome<Result> };

export type VmInput =
  | { readonly type: 'begin' | 'done' | 'logChanged' | 'timeout' }
  | { readonly type: 'surveyed'; readonly cluster: Cluster }
  | { readonly type: 'fenced'; readonly proof: FenceProof }
  | { readonly type: 'failed'; readonly error: DwcpError };

export type VmEffects<Result> = readonly VmEffect<Result>[];

export interface VmCore<Result> {
  readonly vm: string;
  step(input: VmInput): VmEffects<Result>;
}

/** Begins in `new`. An action that fails ends the procedure with its error. */
export abstract class Procedure<Phase extends string, Result> implements VmCore<Result> {
  readonly vm: string;
  protected readonly known: HostKnowledge;
  readonly #phases: Phases<Phase | 'new' | 'ended'>;

  constructor(vm: string, known: HostKnowledge, transitions: ProcedureTransitions<Phase>) {
    this.vm = vm;
    this.known = known;
    this.#phases = new Phases(new.target.name, transitions, 'new');
  }

  step(input: VmInput): VmEffects<Result> {
    const phase = this.#phases.current;
    assert(phase !== 'ended', 'a procedure that has ended gets no input');
    return input.type === 'failed' ? this.fail(input.error) : this.advance(phase, input);
  }

  protected abstract advance(phase: Phase | 'new', input: VmInput): VmEffects<Result>;

  protected enter(phase: Phase, action: VmAction): VmEffects<Result> {
    this.#phases.enter(phase);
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

/** Under PBFT a host does not act on the request of a single peer. */
export function trustsPeers({ group }: HostKnowledge): boolean {
  return group().consensus?.engine === 'raft';
}
