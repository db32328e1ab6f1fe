/** The ownership log of one host: its machine, the replica that feeds it, and the owner before both. */
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Storage } from '../../ports/storage.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import type { ActorRef, Spawner } from '../host/system.ts';
import { AppliedLog, type Beginning, type ReplicaHooks } from './applied-log.ts';
import { type DepartureMessage, type DepartureOptions, departureActor } from './departure.ts';
import type { EngineParts } from './engine.ts';
import type { ReplicaCommand } from './messages.ts';
import { type OwnerMessage, ownerActor } from './owner.ts';
import { type ClusterGate, OwnerPort } from './owner-port.ts';
import { dismissed, keepJoined, type LogPosition, type OwnerLife } from './owner-records.ts';
import { UpgradeWatch } from './upgrade-watch.ts';

export interface SpawnOwnerOptions extends Pick<EngineParts, 'flags'> {
  readonly host: string;
  /** The founders of the group; empty on a host that has not heard of its group yet. */
  readonly voters: readonly string[];
  readonly dataDir: string;
  readonly life: OwnerLife;
  /** False: the log does not know this host yet, and hears of it before its life begins. */
  readonly isJoined?: boolean;
  readonly joinedAt?: LogPosition | null;
  /** Absent: the first era, under Raft. */
  readonly beginning?: Beginning;
  /** An old log tells of a namesake, too: this host before it left and came back with an empty data directory. */
  readonly isOfNamesake?: (machine: OwnershipMachine) => boolean;
  readonly storage: Storage;
  /** Absent where hosts have no links. */
  readonly gate?: ClusterGate;
  readonly spawnReplica: (hooks: ReplicaHooks, log: AppliedLog) => ActorRef<ReplicaCommand>;
  /** This host must not go on: see the owner, and its log can not be written any more. */
  readonly onHalt: (error: DwcpError) => void;
}

export interface SpawnedOwner {
  readonly ownership: Ownership;
  readonly replica: ActorRef<ReplicaCommand>;
  readonly log: AppliedLog;
  readonly actor: ActorRef<OwnerMessage>;
}

export function spawnOwner(spawner: Spawner, options: SpawnOwnerOptions): SpawnedOwner {
  const { host, voters, dataDir, life, storage, beginning = { founders: voters } } = options;
  let { isJoined = true, joinedAt = null } = options;
  let owner: ActorRef<OwnerMessage> | null = null;
  let isHalted = false;
  const onHalt = (error: DwcpError): void => {
    if (!isHalted) options.onHalt(error);
    isHalted = true;
  };
  let departing: ActorRef<DepartureMessage> | null = null;
  const position = (): LogPosition => {
    return { era: log.machine.charter.era.number, index: log.group().appliedIndex };
  };
  // A host that was removed and came back reads of its earlier self, and of that removal, when it replays the log.
  const isAboutThisHost = (): boolean =>
    isJoined &&
    (joinedAt === null || !isBefore(position(), joinedAt)) &&
    options.isOfNamesake?.(log.machine) !== true;
  const facts: DepartureOptions['facts'] = () => {
    const { machine, status } = log;
    const isDismissed =
      machine.hosts.wasDismissed(host) && log.outvotedAt === null && isAboutThisHost();
    return { isDismissed, vote: status === null ? 'needed' : (status.vote ?? 'none') };
  };
  const lookForDeparture = (): void => {
    const { isDismissed, vote } = facts();
    if (isDismissed || vote === 'released') departing?.tell({ type: 'look' });
  };
  const log: AppliedLog = new AppliedLog(beginning, (status) => {
    if (status?.phase === 'halted') return onHalt(diskFailed(dataDir, status.problem));
    const { machine } = log;
    if (isHalted || !isAboutThisHost()) return;
    const known = machine.lifeOf(host);
    // Asked again after the next entry, should the owner be too busy to hear it.
    if (known !== null && known.life > life.life) owner?.tell({ type: 'superseded' });
    lookForDeparture();
    upgrade.look();
  });
  const upgrade = new UpgradeWatch({ ...options, log, tell: (news) => owner?.tell(news) });
  departing = spawner.spawn(departureActor({ host, log, storage, facts, onHalt }));
  const replica = options.spawnReplica(log.hooks(), log);
  const onBegun = (): void => {
    log.hasCaughtUp = true;
    upgrade.look();
  };
  // A log that does not remember the removal may be another cluster's, so nothing is killed or stored on its word.
  const onDismissed = (): void =>
    facts().isDismissed ? lookForDeparture() : onHalt(dismissed(host));
  const joined = (done: Completion<void>): void => {
    isJoined = true;
    joinedAt = position();
    keepJoined(storage, joinedAt, done);
  };
  const parts = { host, dataDir, life, isJoined, storage, replica, onBegun, onDismissed, onHalt };
  const actor = spawner.spawn(
    ownerActor({ ...parts, keepJoined: joined, expectsUpgrade: () => upgrade.isExpected }),
  );
  owner = actor;
  return { ownership: new OwnerPort({ ...options, log, owner: actor }), replica, log, actor };
}

function isBefore(one: LogPosition, other: LogPosition): boolean {
  return one.era === other.era ? one.index < other.index : one.era < other.era;
}

/** A host without its log settles nothing any more: a guest that it fenced would stand for ever. */
function diskFailed(dataDir: string, problem: string | null): DwcpError {
  const what = `the log of the group in ${dataDir} cannot go on: ${problem ?? 'its disk failed'}`;
  return new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: 'Mend the disk and start the agent again. Its guests go on running, and the other hosts go on while they are a majority.',
  });
}
