/**
 * Runs an operator's cluster changes one at a time, and rejects any that would lose the quorum or a
 * VM. The leader carries out a change once it is in the log. This host polls until it takes effect.
 *
 *   idle -> proposed (not applied yet) -> polling -> idle
 */

import type {
  GroupChange,
  GroupMember,
  HostHealth,
  MembershipChange,
} from '../../ports/group/group.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { HostCommand, OwnershipAnswer } from '../../ports/ownership/types.ts';
import type { HostPort } from '../../ports/transport.ts';
import { formatPendingError } from '../../protocols/ownership/upgrade.ts';
import { hostsNeededBy } from '../../protocols/ownership/vm-table.ts';
import { type Completion, DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, SpawnOptions } from '../host/system.ts';
import type { AppliedLog } from './applied-log.ts';
import {
  alreadyInClusterError,
  changeInProgressError,
  changeRejectedError,
  membershipRefusal,
  newcomerOf,
  noLeaderError,
} from './change-errors.ts';

export interface GroupChangeActorOptions {
  readonly self: string;
  readonly log: AppliedLog;
  readonly ownership: Ownership;
  /**
   * The actor that handles changes which need several hosts' consent or a new log: switching the
   * consensus engine, and every change under PBFT.
   */
  readonly eraChangeProposer: ActorRef<{
    readonly type: 'change';
    readonly change: GroupChange;
    readonly done: Completion<void>;
  }>;
  readonly isConnected: (host: string) => boolean;
  readonly healthOf: (host: string) => HostHealth;
  /** Connects to the host at `address` as a peer, and completes with its name. */
  /** Why this host has no link at all, if that is known. */
  readonly whyUnlinked: () => DwcpError | undefined;
  readonly dialHost: (address: HostPort, done: Completion<string>) => void;
}

/** A callback that receives the cluster's hosts once the requested voter set is in effect. */
type ChangeCompletion = Completion<readonly GroupMember[]>;

/** If `tell` returns `full` or `dead`, the sender must complete `done` itself. */
export type GroupChangeMessage =
  | {
      readonly type: 'change';
      readonly change: GroupChange;
      readonly done: ChangeCompletion;
      /**
       * Set when the change is retried after a short delay. The delay lets the log record a VM that
       * has just migrated off the host being removed. A change is delayed only once.
       */
      readonly wasRemovalDelayed?: true;
    }
  /** Joins the cluster of the host at `address`. */
  | { readonly type: 'join'; readonly address: HostPort; readonly done: ChangeCompletion }
  | { readonly type: 'called'; readonly outcome: Outcome<string> }
  | { readonly type: 'answered'; readonly outcome: Outcome<OwnershipAnswer> }
  | { readonly type: 'poll' };

/** This host's own request to join a cluster. */
interface JoinRequest {
  readonly type: 'join';
  readonly host: string;
}

interface ActiveChange {
  readonly change: MembershipChange | JoinRequest;
  readonly done: ChangeCompletion;
  readonly startedAtUs: number;
  /** The furthest that a join's download has come. One that starts over keeps its earned time. */
  receivedMibMax?: number;
}

type GroupChangeContext = ActorContext<GroupChangeMessage>;

const PROPOSAL_TIMEOUT_MS = 5_000;
/** How long a cluster change may take, apart from copying the cluster's state to a host. */
const CHANGE_TIMEOUT_US = 25_000_000;
/** That copy may be as slow as about 1 Mbit/s. */
const STATE_COPY_TIMEOUT_US_PER_MIB = 8_000_000;
const POLL_INTERVAL_US = 50_000;
/**
 * How long to delay a host's removal when it still seems to hold a VM's last copy. The log records
 * a completed migration slightly after the destination starts running the VM.
 */
const LAST_COPY_REMOVAL_DELAY_US = 2_000_000;

export function spawnGroupChangeActor(
  host: { spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M> },
  options: GroupChangeActorOptions,
): ActorRef<GroupChangeMessage> {
  return host.spawn<GroupChangeActor, GroupChangeMessage>({
    name: 'group-changes',
    mailboxLimit: 64,
    initialState: () => new GroupChangeActor(options),
    behavior: receive,
    onStop: (changes) => changes.close(),
  });
}

/** The cluster's hosts, sorted by name. */
export function membersOf({
  self,
  log,
  isConnected,
  healthOf,
}: GroupChangeActorOptions): readonly GroupMember[] {
  const { machine } = log;
  const hosts = machine.hosts.list();
  // One pass over the VMs for all hosts, because the web UI polls four times a second.
  const vms = new Map(hosts.map(({ host }): [string, string[]] => [host, []]));
  for (const each of machine.list()) {
    for (const host of hostsNeededBy(each)) vms.get(host)?.push(each.vm);
  }
  return hosts.map(
    ({ host, role, address }): GroupMember => ({
      host,
      vote: role === 'voter' ? 'yes' : role === 'learner' ? 'joining' : 'no',
      address: address || null,
      connected: host === self ? null : isConnected(host),
      health: healthOf(host),
      vms: vms.get(host) ?? [],
    }),
  );
}

class GroupChangeActor {
  readonly #options: GroupChangeActorOptions;
  #activeChange: ActiveChange | null = null;
  #isDelayingRemoval = false;

  constructor(options: GroupChangeActorOptions) {
    this.#options = options;
  }

  receive(message: GroupChangeMessage, context: GroupChangeContext): void {
    switch (message.type) {
      case 'change':
        return this.#begin(message, context);
      case 'join':
        return this.#join(message, context);
      case 'called':
        if (message.outcome.ok) return this.#poll(context);
        return this.#end(message.outcome, context);
      case 'answered':
        return this.#onProposalAnswer(message.outcome, context);
      case 'poll':
        return this.#poll(context);
    }
  }

  close(): void {
    this.#activeChange?.done(
      failed(
        new DwcpError('ERR_DWCP_CLOSED', 'the agent was stopped', {
          hint: 'Start the agent again, and check with "dwcp group list" whether the change took effect.',
        }),
      ),
    );
  }

  #begin(message: GroupChangeMessage & { type: 'change' }, context: GroupChangeContext): void {
    const { change, done, wasRemovalDelayed = false } = message;
    if (wasRemovalDelayed) this.#isDelayingRemoval = false;
    else if (!this.#isDelayingRemoval && this.#vmsWithLastCopy(change).length > 0) {
      this.#isDelayingRemoval = true;
      const deferredMessage = { ...message, wasRemovalDelayed: true } as const;
      return context.setTimer(
        'report',
        context.nowUs() + LAST_COPY_REMOVAL_DELAY_US,
        deferredMessage,
      );
    }
    const changesVoters =
      change.type === 'add' || change.type === 'remove' || change.type === 'replace';
    if (!changesVoters || this.#options.log.machine.eraVoting.era.engine === 'pbft')
      return this.#requestEraChange(change, done);
    const refusal =
      this.#activeChange === null ? this.#refusal(change) : busyErrorFor(this.#activeChange.change);
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    this.#activeChange = { change, done, startedAtUs: context.nowUs() };
    this.#propose(commandOf(change), context);
  }

  /**
   * The VMs whose only up-to-date disks or memory are on the host that `change` removes. A
   * migration's source keeps the VM's memory until the VM has run on the destination.
   */
  #vmsWithLastCopy(change: GroupChange): readonly string[] {
    const isRemoval = change.type === 'remove' || change.type === 'replace';
    if (!isRemoval || change.hostIsFenced === true) return [];
    const { machine } = this.#options.log;
    return machine.vmsOwnedOrArrivingOn(change.host).length > 0
      ? []
      : machine.vmsWithLastCopyOn(change.host);
  }

  #requestEraChange(change: GroupChange, onChanged: ChangeCompletion): void {
    const done: Completion<void> = (outcome) =>
      onChanged(outcome.ok ? succeeded(membersOf(this.#options)) : outcome);
    if (this.#options.eraChangeProposer.tell({ type: 'change', change, done }) !== 'accepted')
      done(failed(changeInProgressError(change.type)));
  }

  #join(
    { address, done }: GroupChangeMessage & { type: 'join' },
    context: GroupChangeContext,
  ): void {
    const { self, log, dialHost } = this.#options;
    const voters = log.group().voters.join(', ');
    const refusal =
      this.#activeChange !== null
        ? busyErrorFor(this.#activeChange.change)
        : log.machine.hosts.list().length > 0
          ? alreadyInClusterError(self, voters)
          : null;
    if (refusal !== null) return context.effect(() => done(failed(refusal)));
    const startedAtUs = context.nowUs();
    this.#activeChange = { change: { type: 'join', host: self }, done, startedAtUs };
    const onDialled = context.completion<string>((outcome) => ({ type: 'called', outcome }));
    context.effect(() => dialHost(address, onDialled));
  }

  #propose(command: HostCommand, context: GroupChangeContext): void {
    const onAnswer = context.completion<OwnershipAnswer>((outcome) => {
      return { type: 'answered', outcome };
    });
    context.effect(() => this.#options.ownership.propose([command], PROPOSAL_TIMEOUT_MS, onAnswer));
  }

  #onProposalAnswer(outcome: Outcome<OwnershipAnswer>, context: GroupChangeContext): void {
    const activeChange = this.#activeChange;
    if (activeChange === null) return;
    if (!outcome.ok) return this.#end(outcome, context);
    if (outcome.value.ok) return this.#poll(context);
    const { change } = activeChange;
    const refusal =
      (change.type === 'join' ? null : this.#refusal(change)) ??
      changeRejectedError(outcome.value.code);
    this.#end(failed(refusal), context);
  }

  #poll(context: GroupChangeContext): void {
    const activeChange = this.#activeChange;
    if (activeChange === null) return;
    const members = membersOf(this.#options);
    const { self, log } = this.#options;
    const { change } = activeChange;
    // A voter that removes itself never receives the final configuration, so it cannot wait for
    // that. Its removal counts as done once it is about to shut down.
    const isSelfRemoval = change.type === 'remove' && change.host === self;
    const isOwnRemovalDone = log.isLeaving && change.type !== 'add' && change.host === self;
    const isVoterSetStable = !isSelfRemoval && log.status?.isReconfiguring !== true;
    if (
      isOwnRemovalDone ||
      (isVoterSetStable && hasTakenEffect(change, log.group().voters, members))
    ) {
      return this.#end(succeeded(members), context);
    }
    activeChange.receivedMibMax = Math.max(
      activeChange.receivedMibMax ?? 0,
      log.status?.snapshotMibReceived ?? 0,
    );
    const nowUs = context.nowUs();
    const waitedUs = nowUs - activeChange.startedAtUs;
    if (
      waitedUs <
      CHANGE_TIMEOUT_US + STATE_COPY_TIMEOUT_US_PER_MIB * this.#estimateCopiedStateMib(activeChange)
    ) {
      return context.setTimer('poll', nowUs + POLL_INTERVAL_US, { type: 'poll' });
    }
    this.#failTimedOutChange(change, Math.round(waitedUs / 1e6), context);
  }

  /**
   * How much of the state the change may have copied by now. Only the leader sees a new voter's
   * progress, so the whole state counts for as long as that host is alive.
   */
  #estimateCopiedStateMib({ change, receivedMibMax = 0 }: ActiveChange): number {
    const { log, isConnected, healthOf } = this.#options;
    const { documents, collections } = log.machine;
    const stateMib = Math.floor((documents.sizeBytes + collections.sizeBytes) / 2 ** 20);
    if (change.type === 'join') return Math.max(stateMib, receivedMibMax);
    if (change.type === 'remove') return 0;
    const host = newcomerOf(change);
    return isConnected(host) || healthOf(host) !== 'dead' ? stateMib : 0;
  }

  /** Fails a change that timed out, and withdraws a learner that did not catch up. */
  #failTimedOutChange(
    change: MembershipChange | JoinRequest,
    seconds: number,
    context: GroupChangeContext,
  ): void {
    if (change.type === 'join') {
      const hostsNeedingUpgrade = this.#options.log.machine.hostsUnableToApply(null);
      if (hostsNeedingUpgrade.length > 0)
        return this.#end(
          failed(formatPendingError('add or remove a host', hostsNeedingUpgrade)),
          context,
        );
      const linkProblem = this.#options.whyUnlinked();
      const why = linkProblem?.message ?? this.#options.log.group().problem;
      const what = `"${change.host}" could not join the cluster within ${seconds} s: ${why}`;
      const hint =
        linkProblem?.hint ?? 'The agent keeps trying. Check the result with: dwcp group list';
      return this.#end(failed(new DwcpError('ERR_DWCP_TIMEOUT', what, { hint })), context);
    }
    if (change.type === 'remove' || this.#options.log.status?.isReconfiguring) {
      const what = `the change for "${change.host}" is recorded, but the voters have not reached a quorum yet`;
      const hint =
        'Bring the other voters online. The change then completes: see "dwcp group list".';
      return this.#end(failed(new DwcpError('ERR_DWCP_TIMEOUT', what, { hint })), context);
    }
    const host = newcomerOf(change);
    const { ownership } = this.#options;
    const withdrawCommand = { type: 'setRole', host, role: 'none', replaces: null } as const;
    context.effect(() => ownership.propose([withdrawCommand], null, () => {}));
    const what = `"${host}" did not catch up with the cluster's log within ${seconds} s, so it was not made a voter`;
    const hint = `Run "dwcp status" on ${host} to see why, then try again.`;
    this.#end(failed(new DwcpError('ERR_DWCP_TIMEOUT', what, { hint })), context);
  }

  #end(outcome: Outcome<readonly GroupMember[]>, context: GroupChangeContext): void {
    const done = this.#activeChange?.done;
    this.#activeChange = null;
    context.effect(() => done?.(outcome));
  }

  /**
   * Returns why a membership change must be refused, or null. It uses only what this host knows;
   * the change is checked again by the leader and when its log entry is applied.
   */
  #refusal(change: MembershipChange): DwcpError | null {
    const members = membersOf(this.#options);
    const { leader, problem } = this.#options.log.group();
    if (leader === null) return noLeaderError(problem);
    const hostsNeedingUpgrade = this.#options.log.machine.hostsUnableToApply(commandOf(change));
    if (hostsNeedingUpgrade.length > 0)
      return formatPendingError('add or remove a host', hostsNeedingUpgrade);
    return membershipRefusal(change, members, this.#vmsWithLastCopy(change));
  }
}

function hasTakenEffect(
  change: MembershipChange | JoinRequest,
  voters: readonly string[],
  members: readonly GroupMember[],
): boolean {
  const isVoter = (host: string): boolean => {
    return (
      voters.includes(host) && members.some((each) => each.host === host && each.vote === 'yes')
    );
  };
  if (change.type === 'join') return members.some(({ host }) => host === change.host);
  if (change.type === 'remove') return !voters.includes(change.host);
  return isVoter(newcomerOf(change)) && (change.type === 'add' || !voters.includes(change.host));
}

function commandOf(change: MembershipChange): HostCommand {
  const isFenced = change.type !== 'add' && change.hostIsFenced === true;
  if (change.type === 'remove') return { type: 'dismiss', host: change.host, isFenced };
  const replaces = change.type === 'replace' ? { host: change.host, isFenced } : null;
  return { type: 'setRole', host: newcomerOf(change), role: 'learner', replaces };
}

function busyErrorFor({ type, host }: MembershipChange | JoinRequest): DwcpError {
  return changeInProgressError(`${type} ${host}`);
}
