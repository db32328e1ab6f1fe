/**
 * Implements `Ownership`, the interface through which the agent reads and changes who may run each
 * VM. Reads use the locally applied log, and proposals go to the owner actor.
 */

import type { ClusterEvent } from '../../ports/events.ts';
import type {
  ClusterView,
  CommandBatch,
  GroupView,
  Ownership,
} from '../../ports/group/ownership.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import { isStopping } from '../../protocols/vms/restart/wanted.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import type { ActorRef } from '../host/system.ts';
import type { AppliedLog, OwnershipListener } from './applied-log.ts';
import { pbftDisabledError } from './change-errors.ts';
import { stateDivergedError } from './cluster-errors.ts';
import type { EngineDependencies } from './engine.ts';
import type { AppliedReadIndex, ReplicaCommand } from './messages.ts';
import type { OwnerMessage } from './owner.ts';
import type { PeerAdmission } from './peer-admission.ts';

/** Ownership within one era. What orders the commands is known only to the layer above. */
export interface EraOwnership extends Omit<Ownership, 'group'> {
  group(): Omit<GroupView, 'consensus'>;
}

export type ClusterGate = Pick<
  PeerAdmission,
  'identity' | 'hasSentIntroduction' | 'refusalToStartVm'
>;

export interface LogBackedOwnershipDependencies extends Pick<EngineDependencies, 'host' | 'flags'> {
  readonly log: AppliedLog;
  readonly owner: ActorRef<OwnerMessage>;
  readonly replica: ActorRef<ReplicaCommand>;
  readonly gate?: ClusterGate;
  /** Tells the cluster's history when and why a command was given. */
  readonly addNote?: (command: OwnershipCommand) => OwnershipCommand;
}

/** After this time the caller turns to the log, which waits for a quorum without a limit. */
const CONFIRMATION_TIMEOUT_MS = 2_000;

export class LogBackedOwnership implements EraOwnership {
  readonly #dependencies: LogBackedOwnershipDependencies;
  readonly #log: AppliedLog;

  constructor(dependencies: LogBackedOwnershipDependencies) {
    this.#dependencies = dependencies;
    this.#log = dependencies.log;
  }

  propose(
    commands: CommandBatch,
    timeoutMs: number | null,
    done: Completion<OwnershipAnswer>,
  ): void {
    const refusal = this.#refusalOf(commands);
    if (refusal !== null) return done(failed(refusal));
    // Check again when the answer arrives. Meanwhile this host may have found that its replicated
    // state differs from the majority's, or that a peer still belongs to an older cluster that may
    // run the same VMs. Reporting failure is safe, because no VM is started.
    const onAnswer: Completion<OwnershipAnswer> = (outcome) => {
      const untrustedResultError = this.#divergedOrSplitClusterError(commands);
      done(untrustedResultError === null ? outcome : failed(untrustedResultError));
    };
    const { owner, addNote = (command) => command } = this.#dependencies;
    const [first, ...others] = commands;
    const tellResult = owner.tell({
      type: 'propose',
      commands: [addNote(first), ...others.map(addNote)],
      timeoutMs,
      done: onAnswer,
    });
    if (tellResult === 'accepted') return;
    const code = tellResult === 'full' ? 'ERR_DWCP_LIMIT' : 'ERR_DWCP_CLOSED';
    done(
      failed(
        new DwcpError(
          code,
          `this host cannot accept the request: ${tellResult === 'full' ? 'too many requests are queued' : 'its agent is stopping'}`,
          { hint: 'Check the agent with "dwcp status", then try again.' },
        ),
      ),
    );
  }

  wake(): void {
    this.#dependencies.owner.tell({ type: 'wake' });
  }

  confirmCurrent(done: Completion<boolean>): void {
    const log = this.#log;
    const { machine } = log;
    // The next era's log may have later entries, and a new voter's state machine may not serve yet.
    const isCurrent = ({ index }: AppliedReadIndex): boolean =>
      log.machine === machine &&
      machine.eraVoting.passedProposal === null &&
      log.divergedAt === null &&
      log.group().appliedIndex >= index;
    const tellResult = this.#dependencies.replica.tell({
      type: 'read',
      guarantee: { kind: 'linearizable' },
      timeoutMs: CONFIRMATION_TIMEOUT_MS,
      done: (outcome) => done(succeeded(outcome.ok && isCurrent(outcome.value))),
    });
    if (tellResult !== 'accepted') done(succeeded(false));
  }

  get(vm: string): VmOwnership | null {
    return this.#log.machine.get(vm);
  }

  list(): readonly VmOwnership[] {
    return this.#log.machine.list();
  }

  onChange(listener: OwnershipListener): void {
    this.#log.ownershipListeners.push(listener);
  }

  hasCaughtUp(): boolean {
    return this.#log.hasCaughtUp;
  }

  events(): readonly ClusterEvent[] {
    return this.#log.machine.events.list();
  }

  isStopping(vm: string): boolean {
    return isStopping(vm, { log: () => this.#log.machine });
  }

  history(vm: string): VmHistory | null {
    return this.#log.machine.histories.get(vm);
  }

  highestRetiredEpoch(): number {
    return this.#log.machine.highestUnregisteredVmEpoch;
  }

  group(): Omit<GroupView, 'consensus'> {
    return { ...this.#log.group(), cluster: this.#clusterView() };
  }

  #clusterView(): ClusterView {
    const { machine, hostsWithOtherDigest, divergedAt } = this.#log;
    const identity = this.#dependencies.gate?.identity ?? machine.upgrade.identity;
    const problem = this.#divergenceError() ?? this.#dependencies.gate?.refusalToStartVm() ?? null;
    return {
      identity,
      upgradeWaitsFor:
        identity === null || this.#log.hasCaughtUp ? machine.upgrade.hostsBlockingUpgrade() : [],
      disagreeing: hostsWithOtherDigest,
      isOutvoted: divergedAt !== null,
      problem: problem === null ? null : `${problem.message}. ${problem.hint}`,
    };
  }

  #refusalOf(commands: CommandBatch): DwcpError | null {
    const consent = commands.find((command) => command.type === 'consent');
    const leavesRaft = consent && this.#log.machine.eraVoting.era.engine === 'raft';
    if (leavesRaft && this.#dependencies.flags?.isOn('pbft') === false)
      return pbftDisabledError(consent.host);
    return this.#divergedOrSplitClusterError(commands);
  }

  /**
   * Returns an error if this host must not act on a command's result. That is so if its replicated
   * state differs from the majority's, or if a command starts a VM while a peer still belongs to
   * an older cluster of the same hosts, which may be running that VM.
   */
  #divergedOrSplitClusterError(commands: CommandBatch): DwcpError | null {
    const startsVm = commands.some(({ type }) => type === 'register' || type === 'claim');
    return (
      this.#divergenceError() ??
      (startsVm ? (this.#dependencies.gate?.refusalToStartVm() ?? null) : null)
    );
  }

  #divergenceError(): DwcpError | null {
    const { divergedAt } = this.#log;
    return divergedAt === null ? null : stateDivergedError(this.#dependencies.host, divergedAt);
  }
}
