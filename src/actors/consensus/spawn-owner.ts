import { VMS_WITHOUT_AGENT_HINT } from '../../ports/guard.ts';
import type { Storage } from '../../ports/storage.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import type { ActorRef, Spawner } from '../host/system.ts';
import { AppliedLog, type EraStart, type ReplicaHooks } from './applied-log.ts';
import { type DepartureMessage, type DepartureOptions, departureActor } from './departure.ts';
import {
  type ClusterGate,
  type EraOwnership,
  LogBackedOwnership,
  type LogBackedOwnershipDependencies,
} from './log-backed-ownership.ts';
import type { ReplicaCommand } from './messages.ts';
import { type OwnerMessage, ownerActor } from './owner.ts';
import {
  type AgentBoot,
  type EraLogPosition,
  hostRemovedError,
  storeJoinPosition,
} from './owner-records.ts';
import { UpgradeWatch } from './upgrade-watch.ts';

export interface SpawnOwnerOptions
  extends Pick<LogBackedOwnershipDependencies, 'flags' | 'addNote'> {
  readonly host: string;
  /** The initial voters. Empty until this host has learned about its cluster. */
  readonly voters: readonly string[];
  readonly dataDir: string;
  readonly boot: AgentBoot;
  /**
   * False if this host is not yet a member according to the replicated log. It then proposes a
   * `join` command before the `begin` command that records its agent's start.
   */
  readonly isJoined?: boolean;
  readonly isRejoining?: boolean;
  readonly joinedAt?: EraLogPosition | null;
  /**
   * The initial state of the replicated log. The default is that of a new cluster that uses Raft.
   */
  readonly eraStart?: EraStart;
  /**
   * Whether this host's name in `machine` refers to the host as it was before it left and rejoined
   * with an empty data directory.
   */
  readonly listsEarlierSameNameHost?: (machine: OwnershipMachine) => boolean;
  readonly storage: Storage;
  /**
   * Supplies the cluster's id, and may refuse a VM's start. Absent in setups without links between
   * hosts.
   */
  readonly gate?: ClusterGate;
  readonly spawnReplica: (hooks: ReplicaHooks, log: AppliedLog) => ActorRef<ReplicaCommand>;
  /**
   * This host must stop, because its data directory is outdated, it was removed, or its log cannot
   * be written.
   */
  readonly onHalt: (error: DwcpError) => void;
}

export interface SpawnedOwner {
  readonly ownership: EraOwnership;
  readonly replica: ActorRef<ReplicaCommand>;
  readonly log: AppliedLog;
  readonly actor: ActorRef<OwnerMessage>;
}

export function spawnOwner(spawner: Spawner, options: SpawnOwnerOptions): SpawnedOwner {
  const { host, voters, dataDir, boot, storage, eraStart = { initialVoters: voters } } = options;
  let { isJoined = true, joinedAt = null } = options;
  let owner: ActorRef<OwnerMessage> | null = null;
  let isHalted = false;
  const onHalt = (error: DwcpError): void => {
    if (!isHalted) options.onHalt(error);
    isHalted = true;
  };
  let departureRef: ActorRef<DepartureMessage> | null = null;
  const appliedPosition = (): EraLogPosition => {
    return { era: log.machine.eraVoting.era.number, index: log.group().appliedIndex };
  };
  // Whether the applied state describes this host rather than an earlier one of the same name. A
  // host that was removed and rejoined replays its own earlier removal, and must ignore it.
  const logRefersToThisHost = (): boolean =>
    isJoined &&
    (joinedAt === null || !isBefore(appliedPosition(), joinedAt)) &&
    options.listsEarlierSameNameHost?.(log.machine) !== true;
  const departureFacts: DepartureOptions['facts'] = () => {
    const { machine, status } = log;
    const isDismissed =
      machine.hosts.wasDismissed(host) && log.divergedAt === null && logRefersToThisHost();
    return { isDismissed, vote: status === null ? 'needed' : (status.vote ?? 'none') };
  };
  const checkForDeparture = (): void => {
    const { isDismissed, vote } = departureFacts();
    if (isDismissed || vote === 'released') departureRef?.tell({ type: 'poll' });
  };
  const log: AppliedLog = new AppliedLog(eraStart, (status) => {
    if (status?.phase === 'halted') return onHalt(logWriteError(dataDir, status.problem));
    const { machine } = log;
    if (isHalted || !logRefersToThisHost()) return;
    const recordedBoot = machine.lastBootOf(host);
    // If the replicated log has counted more starts of this host than we have, another agent is
    // running on a copy of our data directory, so this agent must stop. If the stop message is
    // dropped by a full mailbox, it is sent again after the next log entry.
    if (recordedBoot !== null && recordedBoot.bootCount > boot.bootCount)
      owner?.tell({ type: 'superseded' });
    checkForDeparture();
    formatUpgradeWatch.check();
  });
  const formatUpgradeWatch = new UpgradeWatch({
    ...options,
    log,
    tellOwner: (message) => owner?.tell(message),
  });
  departureRef = spawner.spawn(
    departureActor({ host, log, storage, facts: departureFacts, onHalt }),
  );
  const replica = options.spawnReplica(log.activeStateHooks(), log);
  const onAgentStartRecorded = (): void => {
    log.hasCaughtUp = true;
    for (const listener of log.caughtUpListeners.splice(0)) listener();
    formatUpgradeWatch.check();
  };
  // Runs when the log rejects this host as unknown. If the log records its removal, shut down as a
  // removed host. Otherwise the log may be another cluster's, so halt without killing any VM.
  const onHostDismissed = (): void =>
    departureFacts().isDismissed ? checkForDeparture() : onHalt(hostRemovedError(host));
  const recordJoin = (done: Completion<void>): void => {
    isJoined = true;
    joinedAt = appliedPosition();
    storeJoinPosition(storage, joinedAt, done);
  };
  const dependencies = {
    host,
    dataDir,
    boot,
    isJoined,
    storage,
    replica,
    onStartRecorded: onAgentStartRecorded,
    onDismissed: onHostDismissed,
    onHalt,
  };
  const actor = spawner.spawn(
    ownerActor({
      ...dependencies,
      isRejoining: options.isRejoining === true,
      storeJoined: recordJoin,
      expectsFormatUpgrade: () => formatUpgradeWatch.isUpgradeImminent,
      acceptsNotes: () => log.machine.format.hasEvents,
    }),
  );
  owner = actor;
  return {
    ownership: new LogBackedOwnership({ ...options, log, owner: actor, replica }),
    replica,
    log,
    actor,
  };
}

function isBefore(one: EraLogPosition, other: EraLogPosition): boolean {
  return one.era === other.era ? one.index < other.index : one.era < other.era;
}

/**
 * The error for a failed write to the replicated log. The agent stops, because without the log it
 * cannot finish migrations, and a VM frozen for switchover would stay frozen.
 */
function logWriteError(dataDir: string, problem: string | null): DwcpError {
  const what = `cannot write the cluster's log in ${dataDir}: ${problem ?? 'its disk failed'}`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: `Fix the disk and restart the agent. ${VMS_WITHOUT_AGENT_HINT} The other hosts continue as long as they have a quorum.`,
  });
}
