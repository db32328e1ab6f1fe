/**
 * This host's view of the replicated cluster state. A host that is being promoted to voter has two
 * state machines for a while. The follower's keeps serving until the new replica has caught up, so
 * reads never go back in time.
 */
import type { GroupView } from '../../ports/group/ownership.ts';
import type { EngineName, VmOwnership } from '../../ports/ownership/types.ts';
import type { Application, SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { EraAndIndex, StateDigest } from '../../protocols/consensus/digests.ts';
import { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import type { LogTail, ReplicaStatus } from './messages.ts';

/** Callbacks that a replica or a follower invokes while it handles its own messages. */
export interface ReplicaHooks {
  readonly application: Application;
  readonly onStatus: (status: ReplicaStatus) => void;
  readonly onApplied: (appliedIndex: number) => void;
  /** Called by an engine that can show the entries beyond those that it has applied. */
  readonly registerLogTailReader?: (tail: () => LogTail) => void;
}

export interface OwnershipReplicaHooks extends ReplicaHooks {
  readonly application: OwnershipMachine;
}

export type OwnershipListener = (vm: string, ownership: VmOwnership | null) => void;

/** The initial state of the log in one era, which is a period with one consensus engine. */
export interface EraStart {
  readonly initialVoters: readonly string[];
  /** The consensus engine of the cluster's first log; default `raft`. */
  readonly engine?: EngineName;
  /** The final state of the previous log, if the cluster has replaced its log before. */
  readonly stateAfterLastEntry?: Uint8Array;
}

export function createInitialMachine(
  eraStart: EraStart,
  onChange: OwnershipListener = () => {},
): OwnershipMachine {
  const machine = new OwnershipMachine({ ...eraStart, onChange });
  if (eraStart.stateAfterLastEntry !== undefined) machine.beginEra(eraStart.stateAfterLastEntry);
  return machine;
}

interface LogState {
  readonly machine: OwnershipMachine;
  appliedIndex: number;
  status: ReplicaStatus | null;
  tail?: () => LogTail;
}

export class AppliedLog {
  readonly ownershipListeners: OwnershipListener[] = [];
  /** Called after the host table changes. */
  readonly hostListeners: (() => void)[] = [];
  /** Called after log entries were applied, and when the cluster starts a new log (an era). */
  readonly entryListeners: (() => void)[] = [];
  /**
   * True once the log has recorded the current start of this agent. That proves that this host has
   * applied every entry committed before it started.
   */
  hasCaughtUp = false;
  /** Called once `hasCaughtUp` has become true. */
  readonly caughtUpListeners: (() => void)[] = [];
  /** Called when the consensus engine's voter set changes, and again when that change commits. */
  readonly voterListeners: (() => void)[] = [];
  /**
   * This host was removed from the cluster, its vote is no longer needed, and it will shut down.
   */
  isLeaving = false;
  /** Kills this host's processes of all other VMs, once the cluster has gone on without it. */
  killVmsExcept: (vms: readonly string[]) => void = () => {};
  /** Cleanup that a removed host runs before it shuts down. */
  cleanUpBeforeLeaving: (done: () => void) => void = (done) => done();
  /** The hosts whose state digest differs from ours at the same log index. */
  hostsWithOtherDigest: readonly string[] = [];
  /**
   * Set while this host's replicated state differs from the majority's. Holds the log position of
   * the mismatch, and the VMs that listeners had been told about until then.
   */
  #divergence: { readonly at: EraAndIndex; readonly vms: readonly VmOwnership[] } | null = null;
  #hostsVersion = 0;
  #eraStart: EraStart;
  readonly #onUpdate: (status: ReplicaStatus | null) => void;
  #activeMachineState: LogState | null = null;

  /** `onUpdate` is called after each applied entry and status change of the active state machine. */
  constructor(eraStart: EraStart, onUpdate: (status: ReplicaStatus | null) => void) {
    this.#eraStart = eraStart;
    this.#onUpdate = onUpdate;
  }

  get machine(): OwnershipMachine {
    return this.#currentState.machine;
  }

  /** The position of the last applied entry. */
  get lastAppliedPoint(): EraAndIndex {
    return { era: this.machine.eraVoting.era.number, index: this.#currentState.appliedIndex };
  }

  /** The end of this host's log, which may not be committed. */
  end(): Omit<LogTail, 'applyTo'> {
    const {
      lastTerm = 0,
      lastIndex = this.#currentState.appliedIndex,
      election,
    } = this.#currentState.tail?.() ?? {};
    return { lastTerm, lastIndex, election };
  }

  /**
   * A copy of the state after that entry. A voter that restarted without a quorum has applied only
   * its snapshot, so this is all that it knows. Expensive.
   */
  stateAtLogEnd(): OwnershipMachine {
    const { initialVoters } = this.machine.hosts;
    const copy = new OwnershipMachine({ ...this.#eraStart, initialVoters });
    const { tail } = this.#currentState;
    if (tail === undefined) copy.restore(this.machine.encode());
    else tail().applyTo(copy);
    return copy;
  }

  /** For what must be shown without a quorum. An agent that started without one has applied little. */
  lastKnownState(): OwnershipMachine {
    return this.hasCaughtUp ? this.machine : this.stateAtLogEnd();
  }

  /** Expensive: encodes the whole state. */
  stateDigest(digest: SnapshotHasher): StateDigest {
    return { ...this.lastAppliedPoint, digest: digest(this.machine.encode()) };
  }

  /**
   * The log position at which this host's replicated state diverged from the majority's, or null. A
   * diverged host must make no decisions about VMs.
   */
  get divergedAt(): EraAndIndex | null {
    return this.#divergence?.at ?? null;
  }

  /**
   * Records where this host's state diverged from the majority's, or null once it agrees again.
   * Listeners hear of no VM changes in between, and are brought up to date afterwards.
   */
  setDivergedAt(at: EraAndIndex | null): void {
    const before = this.#divergence;
    this.#divergence = at === null ? null : { at, vms: this.machine.list() };
    if (before !== null) this.#notifyAllVms(before.vms);
  }

  get #currentState(): LogState {
    this.#activeMachineState ??= this.#begin(this.#eraStart.initialVoters);
    return this.#activeMachineState;
  }

  /** Hooks for the first replica or follower that applies the log. */
  activeStateHooks(): OwnershipReplicaHooks {
    return this.#hooksOf(this.#currentState, () => {});
  }

  /**
   * Creates a second state machine for a new replica and returns its callbacks. It replaces the
   * active state machine once it has applied at least as much of the log and `canBecomeActive`
   * agrees.
   */
  createNextReplicaHooks(
    initialVoters: readonly string[],
    canBecomeActive: (machine: OwnershipMachine) => boolean,
    onReplicaTakeOver: () => void,
  ): OwnershipReplicaHooks {
    const next = this.#begin(initialVoters);
    return this.#hooksOf(next, () => {
      const before = this.#currentState;
      if (before === next || next.appliedIndex < before.appliedIndex) return;
      if (!canBecomeActive(next.machine)) return;
      this.#activeMachineState = next;
      this.#notifyAllVms(before.machine.list());
      onReplicaTakeOver();
    });
  }

  /**
   * Switches to the state machine of a new era (a new log, possibly under another consensus engine)
   * and notifies all listeners. Call it after the previous engine has stopped.
   */
  beginEra(eraStart: EraStart): void {
    const before = this.machine;
    this.#eraStart = eraStart;
    this.#activeMachineState = this.#begin(eraStart.initialVoters);
    this.#hostsVersion = -1;
    this.#notifyAllVms(before.list());
    this.activeStateHooks().onApplied(0);
  }

  /** Null while the log is being loaded from disk. */
  get status(): ReplicaStatus | null {
    return this.#currentState.status;
  }

  /**
   * Whether the consensus engine may still need the vote of `host`. This stays true for a while
   * after a voter's removal is applied, until the new voter set has committed.
   */
  mayNeedVoteOf(host: string): boolean {
    const { status } = this;
    return status === null || status.isReconfiguring === true || status.voters.includes(host);
  }

  group(): Omit<GroupView, 'consensus' | 'cluster'> {
    const { status, appliedIndex: hookAppliedIndex, machine } = this.#currentState;
    const appliedIndex = Math.max(hookAppliedIndex, status?.appliedIndex ?? 0);
    return {
      voters: status?.voters ?? machine.hosts.voters(),
      leader: status?.leader ?? null,
      term: status?.term ?? 0,
      commitIndex: Math.max(appliedIndex, status?.commitIndex ?? 0),
      appliedIndex,
      problem: status === null ? "the cluster's log is still being loaded" : status.problem,
    };
  }

  #begin(initialVoters: readonly string[]): LogState {
    let logState: LogState | undefined;
    const machine = createInitialMachine({ ...this.#eraStart, initialVoters }, (vm, ownership) => {
      if (this.#activeMachineState === logState) this.#notifyOwnershipListeners(vm, ownership);
    });
    logState = { machine, appliedIndex: 0, status: null };
    return logState;
  }

  #hooksOf(logState: LogState, onApplied: () => void): OwnershipReplicaHooks {
    return {
      application: logState.machine,
      registerLogTailReader: (tail) => {
        logState.tail = tail;
      },
      onStatus: (status) => {
        const hasSameVoters = votersKey(logState.status) === votersKey(status);
        logState.status = status;
        if (this.#currentState !== logState) return;
        this.#onUpdate(status);
        if (!hasSameVoters) for (const listener of this.voterListeners) listener();
      },
      onApplied: (index) => {
        logState.appliedIndex = index;
        onApplied();
        if (this.#currentState !== logState) return;
        this.#onUpdate(logState.status);
        for (const listener of this.entryListeners) listener();
        const { version } = logState.machine.hosts;
        if (version === this.#hostsVersion) return;
        this.#hostsVersion = version;
        for (const listener of this.hostListeners) listener();
      },
    };
  }

  #notifyAllVms(before: readonly VmOwnership[]): void {
    const { machine } = this.#currentState;
    for (const { vm } of before)
      if (machine.get(vm) === null) this.#notifyOwnershipListeners(vm, null);
    for (const vm of machine.list()) this.#notifyOwnershipListeners(vm.vm, vm);
  }

  #notifyOwnershipListeners(vm: string, ownership: VmOwnership | null): void {
    if (this.#divergence !== null) return;
    for (const listener of this.ownershipListeners) listener(vm, ownership);
  }
}

function votersKey(status: ReplicaStatus | null): string {
  return `${status?.voters} ${status?.isReconfiguring}`;
}
